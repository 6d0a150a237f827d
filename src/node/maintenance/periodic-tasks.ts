// Runs a node's periodic tasks from the ticks of its replica. A separate timer for each task would wake an
// idle node five times as often.

type PeriodicTask = {
  readonly intervalMs: number
  readonly run: () => void
  /** The monotonic time at which the task runs next. */
  dueAt: number
}

export class PeriodicTasks {
  readonly #tasks: PeriodicTask[] = []

  /** `run` is called about every `intervalMs` milliseconds, from `now` on. */
  add(intervalMs: number, now: number, run: () => void): void {
    this.#tasks.push({ intervalMs, run, dueAt: now + intervalMs })
  }

  /**
   * Runs the tasks that are due. Call this at every tick. A task that has missed several intervals runs only
   * once.
   */
  tick(now: number): void {
    for (const task of this.#tasks) {
      if (now < task.dueAt) continue
      task.dueAt += task.intervalMs
      if (task.dueAt <= now) task.dueAt = now + task.intervalMs
      task.run()
    }
  }
}

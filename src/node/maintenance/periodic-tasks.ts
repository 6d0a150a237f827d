// What a node does again and again, at the beats of its replica. A timer for each task would wake an idle node five times as often.

type PeriodicTask = {
  readonly everyMs: number
  readonly run: () => void
  /** When it is due next. */
  dueAt: number
}

export class PeriodicTasks {
  readonly #tasks: PeriodicTask[] = []

  /** `run` is called about every `everyMs` milliseconds, from `now` on. */
  add(everyMs: number, now: number, run: () => void): void {
    this.#tasks.push({ everyMs, run, dueAt: now + everyMs })
  }

  /** Call this at every beat. Runs what is due. A task that was missed for long runs once. */
  tick(now: number): void {
    for (const task of this.#tasks) {
      if (now < task.dueAt) continue
      task.dueAt += task.everyMs
      if (task.dueAt <= now) task.dueAt = now + task.everyMs
      task.run()
    }
  }
}

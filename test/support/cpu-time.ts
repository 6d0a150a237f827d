// Measures CPU time, for tests that bound the cost of some work. Unlike wall-clock time, CPU time hardly
// grows on a busy machine.

import { readFileSync } from 'node:fs'

/** The CPU time that this thread has used so far, in milliseconds. */
export function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}

/**
 * Runs `work` three times, and returns the CPU time of the cheapest run, in milliseconds. Use it for work of
 * less than a second: test files share their worker's heap, so one garbage collection can cost 200 ms.
 */
export async function leastCpuMs(work: () => unknown): Promise<number> {
  let least = Number.POSITIVE_INFINITY
  for (let run = 0; run < 3; run++) {
    const before = threadCpuMs()
    await work()
    least = Math.min(least, threadCpuMs() - before)
  }
  return least
}

/**
 * The CPU time that all threads of a process have used so far, in milliseconds, with a resolution of 10 ms.
 * Linux only.
 */
export function processCpuMs(pid: number): number {
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8')
    .replace(/^.*\) /s, '')
    .split(' ')
  const [user, system] = fields.slice(11, 13)
  return (Number(user) + Number(system)) * 10
}

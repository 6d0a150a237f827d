// CPU time, for tests that bound work. Unlike wall-clock time, it hardly grows on a busy machine.

import { readFileSync } from 'node:fs'

/** The milliseconds that this thread has computed so far. */
export function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}

/** The milliseconds that all threads of a process have computed so far, in steps of ten. Only on Linux. */
export function processCpuMs(pid: number): number {
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8')
    .replace(/^.*\) /s, '')
    .split(' ')
  const [user, system] = fields.slice(11, 13)
  return (Number(user) + Number(system)) * 10
}

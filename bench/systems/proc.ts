// Reads a process's CPU time, memory, reads and writes from /proc.

import { readdir, readFile } from 'node:fs/promises'

/** Linux counts in hundredths of a second on every machine we know (`getconf CLK_TCK`). */
const ticksPerSecond = 100

/** Parses the user and system CPU time, in seconds, from the text of `/proc/<pid>/stat`. */
export function cpuSecondsIn(stat: string): number {
  // Counts fields from the end of the process's name, because the name may contain spaces and parentheses.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return (Number(fields[11]) + Number(fields[12])) / ticksPerSecond
}

/** `RssAnon` leaves out mapped files, which the system takes back when it needs the memory. `VmHWM` is the peak of `VmRSS`. */
export type MemoryField = 'VmRSS' | 'RssAnon' | 'RssFile' | 'VmHWM'

/** Resident megabytes (10^6 bytes), from the text of `/proc/<pid>/status`. */
export function residentMegabytesIn(status: string, field: MemoryField = 'VmRSS'): number {
  const [, kibibytes] = new RegExp(`^${field}:\\s+(\\d+) kB$`, 'm').exec(status) ?? []
  return (Number(kibibytes) * 1024) / 1e6
}

export async function cpuSeconds(pid: number): Promise<number> {
  return cpuSecondsIn(await readFile(`/proc/${pid}/stat`, 'utf8'))
}

/** Seconds of processor time that the first thread of a process took. In Node it runs the program. */
export function mainThreadSeconds(pid: number): Promise<number> {
  return secondsOfThread(pid, String(pid))
}

/** Seconds of processor time of the living threads of a process. Unlike `cpuSeconds`, it is exact over a few milliseconds. */
export async function threadSeconds(pid: number): Promise<number> {
  const threads = await readdir(`/proc/${pid}/task`)
  const each = await Promise.all(threads.map((thread) => secondsOfThread(pid, thread).catch(zeroIfEnded)))
  return each.reduce((sum, seconds) => sum + seconds, 0)
}

async function secondsOfThread(pid: number, thread: string): Promise<number> {
  const [nanoseconds] = (await readFile(`/proc/${pid}/task/${thread}/schedstat`, 'utf8')).split(' ')
  return Number(nanoseconds) / 1e9
}

function zeroIfEnded(error: NodeJS.ErrnoException): number {
  if (error.code === 'ENOENT' || error.code === 'ESRCH') return 0
  throw error
}

/** The bytes that a process has caused to be written to disk, in whole pages. */
export async function writtenBytes(pid: number): Promise<number> {
  return Number(/^write_bytes: (\d+)$/m.exec(await readFile(`/proc/${pid}/io`, 'utf8'))?.[1])
}

/** What a process has read from files and sockets. Mapped files do not count. */
export async function reads(pid: number): Promise<{ readonly bytes: number; readonly calls: number }> {
  const text = await readFile(`/proc/${pid}/io`, 'utf8')
  return {
    bytes: Number(/^rchar: (\d+)$/m.exec(text)?.[1]),
    calls: Number(/^syscr: (\d+)$/m.exec(text)?.[1]),
  }
}

export async function residentMegabytes(pid: number, field?: MemoryField): Promise<number> {
  return residentMegabytesIn(await readFile(`/proc/${pid}/status`, 'utf8'), field)
}

// How large the process is, and from which size on a node spends processor time to become smaller.

import { existsSync, openSync, readSync } from 'node:fs'

const MiB = 1024 * 1024

/** In bytes of the process's own memory. The rest of the 1 GiB that a node is given is for the largest request, and for mapped files. */
export const pressure = { high: 416 * MiB, critical: 640 * MiB } as const

/** Measures the process without its mapped files where the system tells them apart, because LevelDB maps all its tables. */
export function ownBytesMeter(): () => number {
  const path = '/proc/self/status'
  if (!existsSync(path)) return process.memoryUsage.rss
  // Kept open, because there may be no free descriptor later.
  const file = openSync(path, 'r')
  const text = Buffer.alloc(4096)
  return () => {
    const kibibytes = /RssAnon:\s*(\d+)/.exec(
      text.toString('latin1', 0, readSync(file, text, { position: 0 })),
    )?.[1]
    return kibibytes === undefined ? process.memoryUsage.rss() : Number(kibibytes) * 1024
  }
}

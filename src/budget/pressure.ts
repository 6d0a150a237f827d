// Measures the memory of the process, and defines the sizes above which a node spends extra CPU time on
// garbage collection.

import { existsSync, openSync, readSync } from 'node:fs'

const MiB = 1024 * 1024

/**
 * The thresholds of memory pressure, in bytes of anonymous memory. A node should stay within 1 GiB, so the
 * thresholds leave room for the largest request and for mapped files.
 */
export const pressureThresholdBytes = { high: 416 * MiB, critical: 640 * MiB } as const

/**
 * Returns a function that measures the process's resident memory. On Linux it excludes mapped files, because
 * LevelDB maps all its tables.
 */
export function processMemoryMeter(): () => number {
  const path = '/proc/self/status'
  if (!existsSync(path)) return process.memoryUsage.rss
  // The file stays open, because there may be no free descriptor later.
  const statusFile = openSync(path, 'r')
  const statusBuffer = Buffer.alloc(4096)
  return () => {
    const kibibytes = /RssAnon:\s*(\d+)/.exec(
      statusBuffer.toString('latin1', 0, readSync(statusFile, statusBuffer, { position: 0 })),
    )?.[1]
    return kibibytes === undefined ? process.memoryUsage.rss() : Number(kibibytes) * 1024
  }
}

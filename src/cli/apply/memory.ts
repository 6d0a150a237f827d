// Refuses a source that the memory of this process cannot hold. Node aborts when its heap is full, and a syntax tree takes up to
// several hundred times the size of its text. So each reader estimates its tree before it builds it.

import { readFileSync } from 'node:fs'
import { getHeapStatistics } from 'node:v8'
import { bytesText } from '../progress-bar.ts'

const mebibyte = 1024 * 1024

/** What the program itself takes of the heap and of a container's memory, and the most that its young generation takes. */
const own = { heapBytes: 32 * mebibyte, residentBytes: 100 * mebibyte, youngBytes: 128 * mebibyte } as const

/** The bytes that a source may take while it is read. */
const availableBytes = Math.max(
  8 * mebibyte,
  Math.min(
    oldSpaceBytes() - own.heapBytes,
    // A third is left for garbage, because V8 collects by the limit of its heap and not by these limits.
    (Math.min(containerBytes() - own.residentBytes, dataSegmentBytes()) * 2) / 3,
  ),
)

/** A source that is too large. Its message is a clause whose subject is the file. */
export class SizeError extends Error {}

/** Throws a `SizeError` unless this many bytes fit into the memory. */
export function requireMemory(bytes: number): void {
  if (bytes <= availableBytes) return
  throw new SizeError(
    `is too large for the ${bytesText(availableBytes)} of memory that this process can use: split it, or raise the memory limit and Node's --max-old-space-size`,
  )
}

/** The limit of the heap without its young generation, which holds nothing for long. */
function oldSpaceBytes(): number {
  const limit = getHeapStatistics().heap_size_limit
  const flags = [process.env['NODE_OPTIONS'], ...process.execArgv].join(' ')
  const given = Array.from(flags.matchAll(/--max[-_]old[-_]space[-_]size=([1-9]\d*)/g)).at(-1)?.[1]
  return given === undefined ? limit * 0.9 : Math.min(limit, Number(given) * mebibyte)
}

function containerBytes(): number {
  return process.constrainedMemory() || Number.POSITIVE_INFINITY
}

/** What `ulimit -d` leaves. Node does not look at that limit, so its young generation grows as on the whole machine. */
function dataSegmentBytes(): number {
  const limit = numberIn('/proc/self/limits', /^Max data size +(\d+)/m)
  if (limit === undefined) return Number.POSITIVE_INFINITY
  return limit - own.youngBytes - 1024 * (numberIn('/proc/self/status', /^VmData:\s+(\d+)/m) ?? 0)
}

function numberIn(path: string, pattern: RegExp): number | undefined {
  try {
    const digits = pattern.exec(readFileSync(path, 'latin1'))?.[1]
    return digits === undefined ? undefined : Number(digits)
  } catch {
    // Only Linux has these files, and a sandbox may hide them.
    return undefined
  }
}

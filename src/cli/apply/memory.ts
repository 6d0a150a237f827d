// Refuses a source that does not fit into this process's memory. Node aborts when its heap is full, and a
// syntax tree takes up to several hundred times the size of its text. So each reader estimates the size of
// its tree before it builds the tree.

import { readFileSync } from 'node:fs'
import { getHeapStatistics } from 'node:v8'
import { bytesText } from '../progress-bar.ts'

const mebibyte = 1024 * 1024

/**
 * The memory that `trivet apply` needs before it reads a source. `heapBytes` counts against the heap limit,
 * and `residentBytes` against a container's limit. `youngBytes`, the largest size of V8's young generation,
 * counts against `ulimit -d`.
 */
const baselineMemory = {
  heapBytes: 32 * mebibyte,
  residentBytes: 100 * mebibyte,
  youngBytes: 128 * mebibyte,
} as const

/** The most memory that a source may take while it is read, in bytes. */
const availableMemoryBytes = Math.max(
  8 * mebibyte,
  Math.min(
    oldSpaceLimitBytes() - baselineMemory.heapBytes,
    // The source may use only two thirds of what a container's memory limit or `ulimit -d` leaves. The last
    // third is for garbage that is not collected yet. V8 does not know these limits, so it does not collect
    // earlier to stay within them.
    (Math.min(containerLimitBytes() - baselineMemory.residentBytes, freeDataSegmentBytes()) * 2) / 3,
  ),
)

/**
 * Thrown for a source that is too large for the memory. The message is a sentence without its subject.
 * `withPathInMessage` adds the file's path as the subject.
 */
export class SourceTooLargeError extends Error {}

/** Throws a `SourceTooLargeError` unless this many bytes fit into the available memory. */
export function requireMemory(bytes: number): void {
  if (bytes <= availableMemoryBytes) return
  throw new SourceTooLargeError(
    `is too large for the ${bytesText(availableMemoryBytes)} of memory that this process can use: split it, or raise the memory limit and Node's --max-old-space-size`,
  )
}

/**
 * Returns the size limit of V8's old generation, which is the part of the heap where a parsed source ends up.
 * The limit of the whole heap is too high, because it includes the young generation.
 */
function oldSpaceLimitBytes(): number {
  const limitBytes = getHeapStatistics().heap_size_limit
  const flags = [process.env['NODE_OPTIONS'], ...process.execArgv].join(' ')
  const flagMebibytes = Array.from(flags.matchAll(/--max[-_]old[-_]space[-_]size=([1-9]\d*)/g)).at(-1)?.[1]
  return flagMebibytes === undefined
    ? limitBytes * 0.9
    : Math.min(limitBytes, Number(flagMebibytes) * mebibyte)
}

function containerLimitBytes(): number {
  return process.constrainedMemory() || Number.POSITIVE_INFINITY
}

/**
 * Returns how many more bytes the process may allocate under `ulimit -d`. Node ignores that limit when it
 * sizes V8's young generation, so the largest size of that generation is subtracted.
 */
function freeDataSegmentBytes(): number {
  const limitBytes = readNumberFrom('/proc/self/limits', /^Max data size +(\d+)/m)
  if (limitBytes === undefined) return Number.POSITIVE_INFINITY
  return (
    limitBytes -
    baselineMemory.youngBytes -
    1024 * (readNumberFrom('/proc/self/status', /^VmData:\s+(\d+)/m) ?? 0)
  )
}

function readNumberFrom(path: string, pattern: RegExp): number | undefined {
  try {
    const digits = pattern.exec(readFileSync(path, 'latin1'))?.[1]
    return digits === undefined ? undefined : Number(digits)
  } catch {
    // Only Linux has these files, and a sandbox may hide them.
    return undefined
  }
}

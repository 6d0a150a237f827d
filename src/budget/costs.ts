// What responses cost in memory, and how long a write waits for it.

import type { WaitOptions } from '../node/node-api.ts'

/** About how many bytes the result of an operation takes besides its value. */
export const resultBytes = 100

/** About how many bytes a result with a value of this size takes once it is encoded. */
export function encodedSize(bytes: number, base64: boolean): number {
  return resultBytes + (base64 ? Math.ceil(bytes / 3) * 4 : bytes)
}

/** The memory of a response with this many bytes of values: the values, and the copies of the piece that is being sent. */
export function responseCost(bytes: number): number {
  return bytes + 2 * Math.min(bytes, 4 * 1024 * 1024)
}

/** The memory for this many bytes while they become JSON: the bytes, their base64, and the text around it. */
export function jsonCost(bytes: number): number {
  return 3 * bytes
}

/** A write waits half of its time, because one that enters the log too late ends with `outcome-unknown`. */
export function writeWait({ deadline, signal }: WaitOptions): WaitOptions {
  return { deadline: (performance.now() + deadline) / 2, signal }
}

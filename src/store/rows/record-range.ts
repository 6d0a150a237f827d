// Ranges of rows, by their keys.

/** A range of row keys, without `lt`. */
export type RecordRange = { readonly gte: Buffer; readonly lt: Buffer }

/** Narrows the bounds to the keys from `start` on and before `end`. */
export function narrowed(
  { gte, lt }: RecordRange,
  start: Buffer | undefined,
  end: Buffer | undefined,
): RecordRange {
  return {
    gte: start !== undefined && Buffer.compare(start, gte) > 0 ? start : gte,
    lt: end !== undefined && Buffer.compare(end, lt) < 0 ? end : lt,
  }
}

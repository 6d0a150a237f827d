// Ranges of LevelDB row keys.

/** A range of row keys from `gte`, inclusive, to `lt`, exclusive. */
export type RecordRange = { readonly gte: Buffer; readonly lt: Buffer }

/** Intersects a range with the keys from `start`, inclusive, to `end`, exclusive. */
export function narrowRange(
  { gte, lt }: RecordRange,
  start: Buffer | undefined,
  end: Buffer | undefined,
): RecordRange {
  return {
    gte: start !== undefined && Buffer.compare(start, gte) > 0 ? start : gte,
    lt: end !== undefined && Buffer.compare(end, lt) < 0 ? end : lt,
  }
}

// Splits the compaction of a key range into steps. LevelDB cannot be closed during a compaction, so
// compacting a large range at once could delay a shutdown by minutes.

import { type LiveTable, userKey } from './level-records.ts'

/** A range of row keys that includes both `first` and `last`. */
export type KeySpan = { readonly first: Buffer; readonly last: Buffer }

/** Splits `span` into consecutive spans, each of which covers about `stepBytes` of table files. */
export function compactionSteps(
  tables: readonly LiveTable[],
  span: KeySpan,
  stepBytes: number,
): readonly KeySpan[] {
  const tableEnds = tables
    .map(({ largestKey, bytes }) => ({ key: userKey(largestKey), bytes }))
    .filter(({ key }) => key.compare(span.first) > 0 && key.compare(span.last) < 0)
    .sort((left, right) => left.key.compare(right.key))
  const steps: KeySpan[] = []
  let { first } = span
  let bytesInStep = 0
  for (const { key, bytes } of tableEnds) {
    bytesInStep += bytes
    if (bytesInStep < stepBytes) continue
    steps.push({ first, last: key })
    first = key
    bytesInStep = 0
  }
  return [...steps, { first, last: span.last }]
}

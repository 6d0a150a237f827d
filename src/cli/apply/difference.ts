// Formats the difference between a key's current value and its value in the source of `trivet apply`.

import { jsonType } from '../../sdk/model/operations.ts'
import type { Entry } from '../../sdk/model/types.ts'
import { parseExactly } from '../../sdk/typed/parts.ts'
import { indentedDiff } from '../history/change-text.ts'
import type { SourceValue } from './source.ts'

type DisplayedValue = Pick<Entry, 'contentType' | 'expires'> & { readonly value: Uint8Array }

/** JSON of up to this many bytes is shown without reformatting. */
const maxUnformattedBytes = 80

/**
 * Returns the difference as indented lines without control characters. An undefined argument means that the
 * key is missing on that side.
 */
export function differenceLines(
  before: Entry | undefined,
  after: SourceValue | undefined,
): readonly string[] {
  const hasLongValue = [before, after].some(
    (version) => version !== undefined && version.value.length > maxUnformattedBytes,
  )
  const [shownBefore, shownAfter] = hasLongValue
    ? [before && prettyPrinted(before), after && prettyPrinted(after)]
    : [before, after]
  const differsOnlyInLayout =
    shownBefore && shownAfter && Buffer.compare(shownBefore.value, shownAfter.value) === 0
  return differsOnlyInLayout ? indentedDiff(before, after) : indentedDiff(shownBefore, shownAfter)
}

/**
 * Pretty-prints a JSON value with one field per line. The diff truncates long lines, so a value on one line
 * would show only its first difference.
 */
function prettyPrinted(displayedValue: DisplayedValue): DisplayedValue {
  if (displayedValue.contentType !== jsonType) return displayedValue
  try {
    const text = JSON.stringify(parseExactly(Buffer.from(displayedValue.value).toString()), undefined, 2)
    return { ...displayedValue, value: Buffer.from(text) }
  } catch {
    // The content type does not guarantee valid JSON. An invalid value is shown unchanged.
    return displayedValue
  }
}

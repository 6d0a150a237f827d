// Compares two texts: line by line if they have several lines, otherwise word by word.

import { diffArrays } from 'diff'

type DiffType = 'same' | 'removed' | 'added'

/** A part of the type `omitted` is a note that stands for unchanged text. */
export type DiffPart = { readonly type: DiffType | 'omitted'; readonly text: string }

type DiffRun = { readonly type: DiffType; readonly tokens: readonly string[] }

/**
 * A diff takes time in proportion to the number of edits times the number of tokens (words or lines). These
 * limits bound the edits and that product, so that a large diff cannot freeze the page.
 */
const maxEdits = 1000
const maxComparisons = 50_000_000

/** On each side of a change, a diff shows at most this much unchanged text. */
const contextLines = 3
const contextCharacters = 200

export function diffTexts(before: string, after: string): readonly DiffPart[] {
  const hasLines = before.includes('\n') || after.includes('\n')
  const tokenBoundary = hasLines ? /(?<=\n)/ : /(?<=[^\p{L}\p{N}_.])|(?=[^\p{L}\p{N}_.])/u
  return diffTokens(before.split(tokenBoundary), after.split(tokenBoundary))
    .map(({ type, tokens }) => ({ type, text: tokens.join('') }))
    .filter(({ text }) => text !== '')
}

/** Shortens the unchanged parts of a diff to the context of the changes, so that no change is far out of view. */
export function withOnlyContext(parts: readonly DiffPart[]): readonly DiffPart[] {
  if (parts.length === 1) return parts
  const linesOf = (text: string) => text.split(/(?<=\n)/)
  return parts.flatMap((part, index): readonly DiffPart[] => {
    const { type, text } = part
    if (type !== 'same') return [part]
    const head = index === 0 ? '' : linesOf(text.slice(0, contextCharacters)).slice(0, contextLines).join('')
    const tail =
      index === parts.length - 1 ? '' : linesOf(text.slice(-contextCharacters)).slice(-contextLines).join('')
    const omittedText = text.slice(head.length, Math.max(0, text.length - tail.length))
    const lineCount = linesOf(omittedText).length
    if (lineCount <= contextLines && omittedText.length <= contextCharacters) return [part]
    const note = lineCount > 1 ? `… ${lineCount} unchanged lines …\n` : ' … '
    return [
      { type, text: head },
      { type: 'omitted', text: note },
      { type, text: tail },
    ]
  })
}

/**
 * Computes the diff of two token lists. Removed tokens precede their replacements. If the diff exceeds the
 * limits, everything between the first and the last change counts as replaced.
 */
export function diffTokens(before: string[], after: string[]): readonly DiffRun[] {
  const maxEditLength = Math.min(maxEdits, Math.ceil(maxComparisons / (before.length + after.length)))
  const changes = diffArrays(before, after, { maxEditLength })
  if (changes !== undefined)
    return changes.map(({ added, removed, value }) => ({
      type: added ? 'added' : removed ? 'removed' : 'same',
      tokens: value,
    }))
  const shorterLength = Math.min(before.length, after.length)
  let commonStartLength = 0
  while (commonStartLength < shorterLength && before[commonStartLength] === after[commonStartLength])
    commonStartLength += 1
  let commonEndLength = 0
  while (
    commonStartLength + commonEndLength < shorterLength &&
    before.at(-1 - commonEndLength) === after.at(-1 - commonEndLength)
  )
    commonEndLength += 1
  return [
    { type: 'same', tokens: before.slice(0, commonStartLength) },
    { type: 'removed', tokens: before.slice(commonStartLength, before.length - commonEndLength) },
    { type: 'added', tokens: after.slice(commonStartLength, after.length - commonEndLength) },
    { type: 'same', tokens: before.slice(before.length - commonEndLength) },
  ]
}

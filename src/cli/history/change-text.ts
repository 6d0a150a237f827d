// Formats a change of a key as human-readable lines. Values are indented and escaped, so that they can
// neither control the terminal nor be mistaken for the header of another change.

import { isUtf8 } from 'node:buffer'
import { structuredPatch } from 'diff'
import type { HistoryChange, Version } from '../../sdk/model/history-types.ts'
import type { Entry } from '../../sdk/model/types.ts'
import { bytesText } from '../progress-bar.ts'
import { escapeControls, printable } from '../terminal-text.ts'

const maxLines = 40
const maxLineLength = 200
/**
 * The most changed lines for which a diff is computed, which limits its time. A text with more changes is
 * shown as completely replaced.
 */
const maxEditLength = 200

type DisplayedVersion = Pick<Version, 'size' | 'contentType' | 'expires'> & { readonly value?: Uint8Array }

export function changeLines(change: HistoryChange, show: 'diff' | 'value' | 'none'): string[] {
  const { revision, time, type, by, key, before, after } = change
  const header = [
    revision,
    time.toISOString(),
    type.padEnd(6),
    by === undefined ? '-' : printable(by),
    printable(key),
  ].join('  ')
  if (show === 'none') return [header]
  const body = show === 'value' ? valueLines(after ?? before, '') : diffLines(before, after)
  return [header, ...body.map(indentLine)]
}

/** Formats a value as indented lines, to be shown below its key. */
export function indentedValue({ value, contentType }: Pick<Entry, 'value' | 'contentType'>): string[] {
  return valueLines({ value, contentType, size: value.length }, '').map(indentLine)
}

type ValueWithMetadata = Pick<Entry, 'contentType' | 'expires'> & { readonly value: Uint8Array }

/**
 * Formats a diff as indented lines, to be shown below its key. An undefined argument means that the key is
 * missing on that side.
 */
export function indentedDiff(
  before: ValueWithMetadata | undefined,
  after: ValueWithMetadata | undefined,
): string[] {
  const withSize = (content: ValueWithMetadata | undefined) =>
    content && { ...content, size: content.value.length }
  return diffLines(withSize(before), withSize(after)).map(indentLine)
}

function indentLine(line: string): string {
  return `    ${escapeControls(line.replaceAll('\t', '\\t').replaceAll('\r', '\\r'))}`
}

function diffLines(before: DisplayedVersion | undefined, after: DisplayedVersion | undefined): string[] {
  const fullReplacementLines = () => [...valueLines(before, '-'), ...valueLines(after, '+')]
  if (before?.value === undefined || after?.value === undefined) return fullReplacementLines()
  const expiryText = ({ expires }: DisplayedVersion) => expires?.toISOString() ?? 'never'
  const metadataChanges = [
    ...(before.contentType === after.contentType
      ? []
      : [`(type: ${before.contentType} -> ${after.contentType})`]),
    ...(expiryText(before) === expiryText(after)
      ? []
      : [`(expires: ${expiryText(before)} -> ${expiryText(after)})`]),
  ]
  if (Buffer.compare(before.value, after.value) === 0) return [...metadataChanges, '(same value)']
  const beforeText = textOf(before.value)
  const afterText = textOf(after.value)
  return [
    ...metadataChanges,
    ...((beforeText && afterText && textDiff(beforeText, afterText)) || fullReplacementLines()),
  ]
}

function textDiff(before: string, after: string): string[] | undefined {
  if (!before.includes('\n') && !after.includes('\n')) {
    // A long line, such as compact JSON, is shown from shortly before its first difference.
    let commonPrefixLength = 0
    while (commonPrefixLength < before.length && before[commonPrefixLength] === after[commonPrefixLength])
      commonPrefixLength += 1
    const trimBeforeFirstDifference = (text: string) =>
      commonPrefixLength < maxLineLength / 2 ? text : `...${text.slice(commonPrefixLength - 40)}`
    return shortenLines([`-${trimBeforeFirstDifference(before)}`, `+${trimBeforeFirstDifference(after)}`])
  }
  const addedNewline = before.endsWith('\n') && after.endsWith('\n') ? '' : '\n'
  const patch = structuredPatch('', '', before + addedNewline, after + addedNewline, '', '', {
    context: 2,
    maxEditLength,
  })
  return (
    patch && shortenLines(patch.hunks.flatMap(({ newStart, lines }) => [`@@ line ${newStart}`, ...lines]))
  )
}

function valueLines(version: DisplayedVersion | undefined, linePrefix: string): string[] {
  if (version === undefined) return []
  if (version.value === undefined) return [`${linePrefix}(purged)`]
  const text = textOf(version.value)
  if (!text) return [`${linePrefix}(${bytesText(version.size)} of ${version.contentType})`]
  return shortenLines(
    text
      .replace(/\n$/, '')
      .split('\n', maxLines + 1)
      .map((line) => linePrefix + line),
  )
}

function shortenLines(lines: readonly string[]): string[] {
  const shownLines = lines
    .slice(0, maxLines)
    .map((line) => (line.length > maxLineLength ? `${line.slice(0, maxLineLength)}...` : line))
  return lines.length > maxLines
    ? [...shownLines, '(shortened; "trivet get --at" prints a whole value)']
    : shownLines
}

/** Decodes a value as text. Returns undefined for binary data. */
function textOf(value: Uint8Array): string | undefined {
  return isUtf8(value) && !value.includes(0) ? Buffer.from(value).toString() : undefined
}

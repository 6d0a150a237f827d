// Detects how a value can be displayed: as JSON, text, an image, or a hex dump.

import { prettyPrintJson } from './json-layout.ts'

export type ValueFormat = 'json' | 'text' | 'picture' | 'hex'

/**
 * Decodes a value as text. Returns undefined if the bytes are not UTF-8, or contain control characters that
 * do not occur in text.
 */
export function textOf(value: Uint8Array): string | undefined {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(value)
    // biome-ignore lint/suspicious/noControlCharactersInRegex: the pattern looks for control characters
    return /[\0-\x08\x0e-\x1f]/.test(text) ? undefined : text
  } catch {
    return undefined
  }
}

/** Pretty-prints JSON. Returns undefined if the text is not JSON. */
export function prettyJsonOf(text: string): string | undefined {
  try {
    return prettyPrintJson(text)
  } catch {
    return undefined
  }
}

/** Patterns for the first bytes, in hex. WebP shares its first four bytes, `RIFF`, with WAV and AVI. */
const imageSignatures: readonly (readonly [type: string, pattern: RegExp])[] = [
  ['image/png', /^89504e47/],
  ['image/jpeg', /^ffd8ff/],
  ['image/gif', /^47494638/],
  ['image/webp', /^52494646.{8}57454250/],
]

/**
 * The media type of a value that is an image, or undefined for other values. The dashboard shows such a value
 * only in an `img` element, so that scripts in a stored SVG do not run.
 */
export function imageMediaTypeOf(value: Uint8Array, contentType: string): string | undefined {
  if (/^image\//i.test(contentType)) return contentType
  const firstBytesHex = hexOf(value.subarray(0, 12))
  return imageSignatures.find(([, pattern]) => pattern.test(firstBytesHex))?.[0]
}

function hexOf(value: Uint8Array): string {
  return Array.from(value, (byte) => byte.toString(16).padStart(2, '0')).join('')
}

/** A hex dump. Each line has an offset, the bytes, and their printable characters. */
export function hexLines(value: Uint8Array, bytesPerLine: number): string {
  const lines: string[] = []
  for (let offset = 0; offset < value.length; offset += bytesPerLine) {
    const bytes = value.subarray(offset, offset + bytesPerLine)
    const hexColumn = Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join(' ')
    const textColumn = Array.from(bytes, (byte) =>
      byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '·',
    ).join('')
    lines.push(
      `${offset.toString(16).padStart(6, '0')}  ${hexColumn.padEnd(3 * bytesPerLine - 1)}  ${textColumn}`,
    )
  }
  return lines.join('\n')
}

/** The formats in which the value can be displayed, the best one first. */
export function displayFormatsOf(value: Uint8Array, contentType: string): readonly ValueFormat[] {
  const text = textOf(value)
  const isJson = text !== undefined && prettyJsonOf(text) !== undefined
  const isFormatPossible: Readonly<Record<ValueFormat, boolean>> = {
    picture: imageMediaTypeOf(value, contentType) !== undefined,
    json: isJson && (/json/i.test(contentType) || /^\s*[[{]/.test(text)),
    text: text !== undefined,
    hex: true,
  }
  return (['picture', 'json', 'text', 'hex'] as const).filter((view) => isFormatPossible[view])
}

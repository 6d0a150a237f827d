// Validates the Content-Type that is stored with a value. Later responses must be able to send it in a
// header.

import { defaultContentType } from '../../protocol/rest.ts'
import { invalid } from '../refusals.ts'

export const maxContentTypeLength = 255
const tokenPattern = "[!#$%&'*+.^_`|~0-9A-Za-z-]+"
const parameterPattern = `${tokenPattern}=(?:${tokenPattern}|"(?:[ !\\x23-\\x5b\\x5d-\\x7e]|\\\\[ -~])*")`
// Matches a media type with its parameters. The pattern is written so that there is only one way to match
// each space. Otherwise a text with many spaces could cause very slow backtracking.
const mediaTypePattern = new RegExp(`^${tokenPattern}/${tokenPattern}(?: *;(?: *${parameterPattern})?)*$`)

/**
 * The most common content types. They are accepted without the regular expression, which would slow down
 * every write.
 */
const commonContentTypes: ReadonlySet<string> = new Set([
  defaultContentType,
  'application/json',
  'text/plain',
  'text/plain; charset=utf-8',
  'text/plain;charset=UTF-8',
])

export function isMediaType(text: string): boolean {
  return mediaTypePattern.test(text)
}

/**
 * Returns the content type to store, exactly as the client wrote it. Throws `invalid-request` unless it is a
 * media type in printable ASCII, because any other text would make every later GET of the key fail.
 */
export function storedContentType(contentType: string | undefined, field = 'content-type'): string {
  if (contentType === undefined || contentType === '') return defaultContentType
  if (commonContentTypes.has(contentType)) return contentType
  if (contentType.length > maxContentTypeLength) {
    const details = { limit: maxContentTypeLength, actual: contentType.length }
    throw invalid(field, `The Content-Type must have at most ${maxContentTypeLength} bytes`, details)
  }
  if (!isMediaType(contentType))
    throw invalid(field, 'The Content-Type must be a media type in printable ASCII')
  return contentType
}

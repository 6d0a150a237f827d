// Reads the section `mattermost` of the configuration file, which configures the key-value API for Mattermost
// apps.

import type { ConfigReader, ConfigValue } from './config-reader.ts'

export type MattermostConfig = {
  /**
   * If true, the API imitates Mattermost's actual behaviour, even where that behaviour contradicts
   * Mattermost's documentation.
   */
  readonly strict: boolean
  /** The largest value, in bytes. */
  readonly valueBytes: number
}

/** The largest value that Mattermost itself accepts, in bytes. */
export const mattermostValueBytes = 8_192

/** Reads the section `mattermost`. `max` is the largest value that any store accepts, in bytes. */
export function readMattermost(
  reader: ConfigReader,
  field: ConfigValue,
  maxValueBytes: number,
): MattermostConfig {
  const defaultBytes = Math.min(mattermostValueBytes, maxValueBytes)
  const fields = reader.section(field, ['strict', 'valueBytes'])
  const strict = reader.flag(fields.strict)
  if (!strict)
    return {
      strict,
      valueBytes: reader.integer(fields.valueBytes, { min: 1, max: maxValueBytes }) ?? defaultBytes,
    }
  if (reader.isPresent(fields.valueBytes)) {
    reader.addError(
      fields.valueBytes,
      `strict takes values of ${mattermostValueBytes} bytes as Mattermost does: leave this out`,
    )
  }
  if (maxValueBytes < mattermostValueBytes) {
    reader.addError(
      fields.strict,
      `strict takes values of ${mattermostValueBytes} bytes, but limits.valueBytes is ${maxValueBytes}`,
    )
  }
  return { strict, valueBytes: mattermostValueBytes }
}

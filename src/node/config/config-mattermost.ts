// How the store of Mattermost's apps behaves by the configuration file: like Mattermost's documentation, or like its code.

import type { ConfigReader, ConfigValue } from './config-reader.ts'

export type MattermostConfig = {
  /** Follow Mattermost's code if its documentation says something else. */
  readonly strict: boolean
  /** The largest value, in bytes. */
  readonly valueBytes: number
}

/** The largest value that Mattermost itself takes, in bytes. */
const mattermostValueBytes = 8_192

/** `max` is the largest value that any store takes, in bytes. */
export function readMattermost(reader: ConfigReader, field: ConfigValue, max: number): MattermostConfig {
  const standard = Math.min(mattermostValueBytes, max)
  const fields = reader.section(field, ['strict', 'valueBytes'])
  const strict = reader.flag(fields.strict)
  if (!strict) return { strict, valueBytes: reader.whole(fields.valueBytes, { min: 1, max }) ?? standard }
  if (reader.isPresent(fields.valueBytes)) {
    reader.addError(
      fields.valueBytes,
      `strict takes values of ${mattermostValueBytes} bytes as Mattermost does: leave this out`,
    )
  }
  if (max < mattermostValueBytes) {
    reader.addError(
      fields.strict,
      `strict takes values of ${mattermostValueBytes} bytes, but limits.valueBytes is ${max}`,
    )
  }
  return { strict, valueBytes: mattermostValueBytes }
}

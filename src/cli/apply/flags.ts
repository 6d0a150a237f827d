// The parsed flags of `trivet apply`. They have their own file because both `command.ts` and the lazily
// loaded `apply.ts` need them.

import type { ConnectionOptions } from '../client/connection.ts'

export const sourceFormats = ['yaml', 'json', 'toml', 'env'] as const

export type SourceFormat = (typeof sourceFormats)[number]

export type ApplyFlags = ConnectionOptions & {
  readonly store: string
  readonly prefix: string
  readonly format?: SourceFormat
  readonly schema?: string
  readonly prune?: true
  readonly maxDeletes?: number
  readonly allowEmptySource?: true
  readonly allowEmptyPrefix?: true
  readonly check?: true
  readonly hideValues?: true
  readonly yes?: true
  readonly json?: true
}

// The parsed flags of `trivet apply`. The command and its steps both need them, and the steps load only when it runs.

import type { ConnectionOptions } from '../client/connection.ts'

export const formats = ['yaml', 'json', 'toml', 'env'] as const

export type Format = (typeof formats)[number]

export type ApplyFlags = ConnectionOptions & {
  readonly store: string
  readonly prefix: string
  readonly format?: Format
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

// The entries of the audit log, as clients see them.

import { escapeControls } from './hidden-characters.ts'
import * as Type from './json-schema.ts'

export const auditActions = [
  'token-create',
  'token-revoke',
  'token-rotate',
  'store-create',
  'store-update',
  'store-drop',
  'app-update',
  'app-remove',
  'member-add',
  'member-promote',
  'member-remove',
  'leader-transfer',
  'backup',
  'restore',
  'partial-restore',
  'range-delete',
  'bulk-delete',
  'lease-revoke',
  'revert',
  'purge',
] as const

export type AuditAction = (typeof auditActions)[number]

export const auditPageLimits = { defaultEntries: 100, entries: 1000 } as const

export type AuditDetails = Readonly<Record<string, string | number | boolean>>

export type AuditEntry<Time = Date> = {
  /** Counts from 1. A gap means that entries were evicted. */
  readonly id: number
  readonly time: Time
  /** The revision of the cluster when the entry was made. For a deletion it is the revision of that deletion. */
  readonly revision: number
  /** The name of the token. */
  readonly token: string
  /** An `AuditAction`. Later versions may add others. */
  readonly action: string
  readonly store?: string
  readonly details: AuditDetails
}

export type AuditPage<Time = Date> = {
  /** The newest first. */
  readonly entries: readonly AuditEntry<Time>[]
  /** Pass it as `before` for the next page; absent on the last page. */
  readonly next?: number
  /** False until every member is upgraded. Until then actions are only written to the log files. */
  readonly recording: boolean
}

export type AuditQuery<Time> = {
  /** Only entries of the token with this name. */
  readonly by?: string | undefined
  readonly action?: AuditAction | undefined
  readonly store?: string | undefined
  /** Only entries from this time on. */
  readonly since?: Time | undefined
  /** Only entries with a lower id. */
  readonly before?: number | undefined
  /** The maximum number of entries: 100 by default, at most 1,000. */
  readonly limit?: number | undefined
}

/** One line such as `prefix=cart/ deleted=12`. */
export function formatDetails(details: AuditDetails): string {
  return Object.entries(details)
    .map(
      ([name, value]) =>
        `${name}=${/^[^\s"\p{C}]+$/u.test(String(value)) ? value : escapeControls(JSON.stringify(value))}`,
    )
    .join(' ')
}

export const AuditPage = Type.Object(
  {
    entries: Type.Array(
      Type.Object(
        {
          id: Type.Integer({ minimum: 1 }),
          time: Type.String({ format: 'date-time' }),
          revision: Type.Integer({ minimum: 0 }),
          token: Type.String({ description: 'The name of the token' }),
          action: Type.String(),
          store: Type.Optional(Type.String()),
          details: Type.Unknown({
            description: 'An object of strings, numbers and booleans, which depend on the action',
          }),
        },
        { title: 'AuditEntry' },
      ),
    ),
    next: Type.Optional(Type.Integer({ description: '`before` for the next page; absent on the last one' })),
    recording: Type.Boolean({ description: 'False until every member is upgraded' }),
  },
  { title: 'AuditPage', description: 'One page of the audit log' },
)

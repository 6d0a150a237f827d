// The entries of the audit log, as clients see them.

import { escapeControls } from './hidden-characters.ts'
import * as Type from './json-schema.ts'

export const auditActions = [
  'token-create',
  'token-revoke',
  'token-rotate',
  'token-update',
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

/** A query as a node runs it. */
export type ResolvedAuditQuery = AuditQuery<number> & {
  /** If `by` is the plain name of a subject: the name of that subject's token, which matches too. */
  readonly subjectToken?: string | undefined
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

/**
 * Returns the details of an audit entry for display. The token type that is stored as `component` is shown as
 * `service`, because the manual says "service token".
 */
export function withReadableTokenType(details: AuditDetails): AuditDetails {
  return details['type'] === 'component' ? { ...details, type: 'service' } : details
}

/** Formats the details as one line, such as `prefix=cart/ deleted=12`. */
export function formatDetails(details: AuditDetails): string {
  return Object.entries(details)
    .map(
      ([name, value]) =>
        `${name}=${/^[^\s"\p{C}]+$/u.test(String(value)) ? value : escapeControls(JSON.stringify(value))}`,
    )
    .join(' ')
}

const AuditEntry = Type.Object(
  {
    /** The entry's number, from 1. A gap means that entries were evicted. */
    id: Type.Integer({ minimum: 1 }),
    time: Type.String({ format: 'date-time' }),
    /**
     * The revision of the cluster when the entry was made. For a deletion it is the revision of that
     * deletion.
     */
    revision: Type.Integer({ minimum: 0 }),
    /** The name of the token that performed the action. */
    token: Type.String({ description: 'The name of the token' }),
    /** An `AuditAction`. Later versions may add others. */
    action: Type.String(),
    store: Type.Optional(Type.String()),
    details: Type.Unknown({
      description: 'An object of strings, numbers and booleans, which depend on the action',
    }),
  },
  { title: 'AuditEntry' },
)

export type AuditEntry<Time = Date> = Type.Replaced<
  Type.Static<typeof AuditEntry>,
  { time: Time; details: AuditDetails }
>

export const AuditPage = Type.Object(
  {
    /** The entries, newest first. */
    entries: Type.Array(AuditEntry),
    /** Pass it as `before` for the next page; absent on the last page. */
    next: Type.Optional(Type.Integer({ description: '`before` for the next page; absent on the last one' })),
    /** False until every member is upgraded. Until then, nodes write actions only to their log files. */
    recording: Type.Boolean({ description: 'False until every member is upgraded' }),
  },
  { title: 'AuditPage', description: 'One page of the audit log' },
)

export type AuditPage<Time = Date> = Type.Replaced<
  Type.Static<typeof AuditPage>,
  { time: Time; details: AuditDetails }
>

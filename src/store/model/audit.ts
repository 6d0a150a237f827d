// The records of the audit log, and the `audit` command. A node proposes that command for an action that has
// no command of its own, such as a backup (`safety.md`, rule 35).

import type { AuditAction, AuditDetails, AuditEntry } from '../../protocol/audit.ts'
import { featureVersions } from './features.ts'
import type { LogTime } from './times.ts'

/**
 * The permission that a token needs to add each action to the audit log. `writer` means a grant to write the
 * key prefix that the report names.
 */
export const permissionByReportedAction = {
  'member-add': 'admin',
  'member-promote': 'admin',
  'member-remove': 'admin',
  'leader-transfer': 'admin',
  backup: 'backup',
  revert: 'writer',
  'partial-restore': 'writer',
} as const satisfies Partial<Record<AuditAction, string>>

export type AuditReport = {
  readonly action: keyof typeof permissionByReportedAction
  readonly range?: { readonly store: string; readonly prefix: Uint8Array }
  readonly details: AuditDetails
}

/** The lowest command version that can report this action. */
export function minVersionForAction(action: AuditReport['action']): number {
  return action === 'member-promote' ? featureVersions.promotionAudit : featureVersions.audit
}

/**
 * Adds a report to the audit log. The command does not increase the revision. Its outcome is `done` or a
 * refusal.
 */
export type AuditCommand = { readonly type: 'audit'; readonly token: string; readonly report: AuditReport }

/**
 * An entry of the audit log. `time` is the log time. `id` is absent if the entry is not stored, because a
 * member still runs a version without the audit log.
 */
export type AuditRecord = Omit<AuditEntry<LogTime>, 'id'> & {
  readonly id?: number
  /**
   * The part of the audit log that stores the entry. Each pool has its own size limit, so that the entries of
   * other tokens never evict the entries of admins.
   */
  readonly pool: 'admin' | 'other'
  /**
   * The sender whose size quota the entry uses: usually a token, or an app. Each account has a size limit
   * within its pool, so that one token cannot evict the entries of other tokens.
   */
  readonly account: string
}

export type RawAuditDetails = Readonly<Record<string, AuditDetails[string] | Uint8Array | undefined>>

/**
 * The longest text in an audit entry, in UTF-16 code units. Audit entries are replicated rows, so a change of
 * this limit needs a new command version.
 */
const maxTextLength = 512

/**
 * Converts raw details for an audit entry: omits undefined fields, decodes keys as UTF-8, and truncates long
 * texts.
 */
export function toAuditDetails(rawDetails: RawAuditDetails): AuditDetails {
  const details: Record<string, AuditDetails[string]> = {}
  for (const [name, rawValue] of Object.entries(rawDetails)) {
    const value = rawValue instanceof Uint8Array ? Buffer.from(rawValue).toString() : rawValue
    if (typeof value === 'string' && value.length > maxTextLength)
      details[name] = `${value.slice(0, maxTextLength - 1).toWellFormed()}…`
    else if (value !== undefined) details[name] = value
  }
  return details
}

type ReportFields = {
  readonly action: AuditReport['action']
  readonly store: string | undefined
  readonly details: AuditDetails
}

/** Returns the action, store and details of the audit entry for a report. */
export function describeReport({ action, range, details }: AuditReport): ReportFields {
  return { action, store: range?.store, details: toAuditDetails({ prefix: range?.prefix, ...details }) }
}

/** A page of the audit log ends with the entry that makes the page exceed this size, in bytes. */
export const auditPageBytes = 256 * 1024

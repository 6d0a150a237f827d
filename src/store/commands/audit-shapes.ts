// The `audit` command as an array of plain values.

import assert from 'node:assert/strict'
import { type AuditCommand, type AuditReport, reportedActions, versionOfAction } from '../model/audit.ts'
import { maxKeyBytes } from '../model/bounds.ts'
import { isName } from '../model/names.ts'
import { listOf, text } from './command-shapes.ts'

const maxDetails = 12

export function packAudit({ token, report: { action, range, details } }: AuditCommand): readonly unknown[] {
  return [token, action, range === undefined ? null : [range.store, range.prefix], Object.entries(details)]
}

export function unpackAudit(
  [token, action, range, pairs, ...rest]: readonly unknown[],
  version: number,
): AuditCommand {
  const list = listOf(pairs, 'details must be an array')
  assert(isReported(action) && versionOfAction(action) <= version, 'action must be one that nodes report')
  assert(rest.length === 0 && list.length <= maxDetails, 'An audit command has too many fields')
  const report = { action, details: Object.fromEntries(list.map(unpackDetail)) }
  if (range === null) return { type: 'audit', token: text(token), report }
  const [store, prefix] = listOf(range, 'A range must be an array')
  assert(typeof store === 'string' && isName(store), 'store must be a name')
  assert(prefix instanceof Uint8Array && prefix.length <= maxKeyBytes, 'prefix must be a key')
  return { type: 'audit', token: text(token), report: { ...report, range: { store, prefix } } }
}

function isReported(action: unknown): action is AuditReport['action'] {
  return typeof action === 'string' && Object.hasOwn(reportedActions, action)
}

function unpackDetail(pair: unknown): [string, string | number | boolean] {
  const [name, value] = listOf(pair, 'A detail must be an array')
  assert(/^(?!prefix$)[a-z][a-zA-Z0-9]{0,31}$/.test(text(name)), 'A detail must have a short name of its own')
  const isPlain = typeof value === 'boolean' || (typeof value === 'number' && Number.isSafeInteger(value))
  return [text(name), isPlain ? value : text(value)]
}

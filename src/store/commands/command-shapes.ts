// The parts of commands as arrays of plain values. The rows of `command-table.ts` put them together.

import assert from 'node:assert/strict'
import { featureVersions, supports } from '../model/features.ts'
import { definitionOf, operations } from '../model/operations.ts'
import {
  extendedSettings,
  hasExtendedSettings,
  type SettingChanges,
  settingNames,
} from '../model/settings.ts'
import type {
  CommandOf,
  Condition,
  DueRecord,
  Grant,
  Operation,
  Principal,
  RequestId,
  RestoreCommand,
  RestoreStep,
  StoreDefinition,
  TokenDefinition,
  TransactionCondition,
  Ttl,
} from '../model/types.ts'
import { maxStoreNumber } from '../rows/rows.ts'

// Each kind has a fixed number. A missing field is null.
const conditionNumbers = { exists: 1, absent: 2, revision: 3 } as const
const requestIdNumbers = { session: 1, key: 2 } as const
const transactionConditionNumbers = { revision: 1, exists: 2, value: 3 } as const
const principalNumbers = { admin: 1, monitor: 2, component: 3, app: 4 } as const
const accessNumbers = { read: 1, 'read-write': 2 } as const
const holderNumbers = { user: 1, bot: 2 } as const

const operationTypes = new Map<unknown, Operation['type']>(
  Object.entries(operations).map(([type, { inTransaction }]) => [inTransaction, type as Operation['type']]),
)
assert(
  operationTypes.size === Object.keys(operations).length,
  'Every operation must have a number of its own',
)

const restoreStepNumbers = { begin: 1, rows: 2, link: 3, drop: 4, tokens: 5 } as const

const restoreStepTypes = namesOf(restoreStepNumbers)
const accessTypes = namesOf(accessNumbers)
const holderTypes = namesOf(holderNumbers)

/** The names by their numbers. */
export function namesOf<Name extends string>(
  numbers: Readonly<Record<Name, number>>,
): ReadonlyMap<unknown, Name> {
  return new Map(Object.entries(numbers).map(([name, number]) => [number, name as Name]))
}

export function packCondition(condition: Condition): readonly number[] {
  return condition.type === 'revision'
    ? [conditionNumbers.revision, ...condition.revisions]
    : [conditionNumbers[condition.type]]
}

const noConditions: readonly Condition[] = []

export function unpackConditions(conditions: unknown): readonly Condition[] {
  const list = listOf(conditions, 'A command lists its conditions')
  return list.length === 0 ? noConditions : list.map(unpackCondition)
}

function unpackCondition(condition: unknown): Condition {
  const [type, ...revisions] = listOf(condition, 'A condition is an array')
  if (type === conditionNumbers.exists && revisions.length === 0) return { type: 'exists' }
  if (type === conditionNumbers.absent && revisions.length === 0) return { type: 'absent' }
  assert(type === conditionNumbers.revision && revisions.every(isNumber), 'A condition is one of three kinds')
  return { type: 'revision', revisions }
}

export function packRequestId(once: RequestId): readonly unknown[] {
  return once.type === 'session'
    ? [requestIdNumbers.session, once.session, once.seq, once.acked]
    : [requestIdNumbers.key, once.key, once.digest]
}

export function unpackRequestId(once: unknown): RequestId {
  const fields = listOf(once, 'A request id must be an array')
  const type = fields[0]
  if (type === requestIdNumbers.session) {
    const { 1: session, 2: seq, 3: acked } = fields
    assert(fields.length === 4 && typeof session === 'string', 'A request id must name its session')
    assert(
      isCount(seq) && isCount(acked) && acked < seq,
      'seq and acked must be whole numbers, and acked below seq',
    )
    return { type: 'session', session, seq, acked }
  }
  const { 1: key, 2: digest } = fields
  assert(
    type === requestIdNumbers.key && fields.length === 3,
    'A request id must be a session or an idempotency key',
  )
  assert(
    typeof key === 'string' && /^[\x21-\x7e]{1,128}$/.test(key),
    'An idempotency key must be 1 to 128 visible ASCII characters',
  )
  assert(digest instanceof Uint8Array && digest.length === 32, 'A digest is SHA-256')
  return { type: 'key', key, digest }
}

export function unpackRange([store, prefix, start = null, end = null]: readonly unknown[]) {
  assert(typeof store === 'string' && prefix instanceof Uint8Array, 'A range must have a store and a prefix')
  return {
    store,
    prefix,
    ...(start !== null && { start: unpackBound(start) }),
    ...(end !== null && { end: unpackBound(end) }),
  }
}

function unpackBound(bound: unknown): Uint8Array {
  assert(bound instanceof Uint8Array, 'The bound of a range is a key')
  return bound
}

export function packTransaction(command: CommandOf<'transaction'>, version: number): readonly unknown[] {
  const branches = [command.then, command.else].map((branch) =>
    branch.map((one) => packOperation(one, version)),
  )
  return [command.if.map(packTransactionCondition), ...branches]
}

export function unpackTransaction(fields: readonly unknown[], version: number) {
  const [conditions = [], then = [], otherwise = []] = fields.map((list) =>
    listOf(list, 'A transaction has three lists'),
  )
  const operation = (one: unknown) => unpackOperation(one, version)
  return {
    if: conditions.map(unpackTransactionCondition),
    // biome-ignore lint/suspicious/noThenProperty: the contract's name for it; no array can be called.
    then: then.map(operation),
    else: otherwise.map(operation),
  }
}

function packTransactionCondition(condition: TransactionCondition): readonly unknown[] {
  const head = [transactionConditionNumbers[condition.type], condition.store, condition.key]
  switch (condition.type) {
    case 'revision':
      return [...head, condition.revision]
    case 'exists':
      return [...head, condition.exists]
    case 'value':
      return [...head, condition.value]
    default:
      throw new assert.AssertionError({ message: `Unknown condition ${condition satisfies never}` })
  }
}

function unpackTransactionCondition(condition: unknown): TransactionCondition {
  const [type, store, key, wanted, ...rest] = listOf(condition, 'A condition is an array')
  assert(typeof store === 'string' && key instanceof Uint8Array, 'A condition names a store and a key')
  assert(rest.length === 0, 'A condition has too many fields')
  if (type === transactionConditionNumbers.revision) {
    assert(isCount(wanted), 'revision must be a whole number')
    return { type: 'revision', store, key, revision: wanted }
  }
  if (type === transactionConditionNumbers.exists) {
    assert(typeof wanted === 'boolean', 'exists must be a boolean')
    return { type: 'exists', store, key, exists: wanted }
  }
  assert(type === transactionConditionNumbers.value, 'A transaction has three kinds of conditions')
  assert(wanted instanceof Uint8Array, 'A value is bytes')
  return { type: 'value', store, key, value: wanted }
}

/** `version` is that of the transaction. */
function packOperation(operation: Operation, version: number): readonly unknown[] {
  const number = operations[operation.type].inTransaction
  if (operation.type === 'deletePrefix') return [number, operation.store, operation.prefix]
  const own = definitionOf(operation.type).pack(operation, version)
  const fields = new Array<unknown>(3 + own.length)
  fields[0] = number
  fields[1] = operation.store
  fields[2] = operation.key
  for (let at = 0; at < own.length; at++) fields[3 + at] = own[at]
  return fields
}

function unpackOperation(operation: unknown, version: number): Operation {
  // By position, because destructuring an array makes an iterator, and a pipeline of Redis is one transaction.
  const fields = listOf(operation, 'An operation is an array')
  const { 0: number, 1: store, 2: key } = fields
  const rest = fields.slice(3)
  const type = operationTypes.get(number)
  assert(type !== undefined && operations[type].since <= version, 'An operation must exist in its version')
  assert(typeof store === 'string' && key instanceof Uint8Array, 'An operation names a store and a key')
  if (type !== 'deletePrefix')
    return { type, store, key, ...definitionOf(type).unpack(rest, version) } as Operation
  assert(rest.length === 0, 'A deletePrefix names a store and a prefix')
  return { type, store, prefix: key }
}

const definitionFields = ['ttl', 'maxValueBytes', ...extendedSettings] as const

export function packDefinition(definition: StoreDefinition): readonly unknown[] {
  const names = hasExtendedSettings(definition) ? definitionFields : definitionFields.slice(0, 2)
  return [definition.name, ...names.map((name) => definition[name] ?? null)]
}

export function unpackDefinition([name, ...values]: readonly unknown[]): StoreDefinition {
  const fields = values.flatMap((value, at) => (value === null ? [] : [[definitionFields[at], count(value)]]))
  return { name: text(name), ...Object.fromEntries(fields) }
}

/** False stands for a setting that stays. */
export function packChanges(changes: SettingChanges): readonly unknown[] {
  return settingNames.map((name) => (changes[name] === undefined ? false : changes[name]))
}

export function unpackChanges(changes: unknown): SettingChanges {
  const values = listOf(changes, 'changes must be an array')
  assert(values.length === settingNames.length, 'changes must have one field for each setting')
  return Object.fromEntries(
    values.flatMap((value, at) =>
      value === false ? [] : [[settingNames[at], value === null ? null : count(value)]],
    ),
  )
}

export function packMinted({ name, hash, principal, ttl }: TokenDefinition): readonly unknown[] {
  return [name, hash, packPrincipal(principal), ttl ?? null]
}

export function unpackMinted([name, hash, principal, ttl]: readonly unknown[]): TokenDefinition {
  const minted = { name: text(name), hash: text(hash), principal: unpackPrincipal(principal) }
  return ttl === null ? minted : { ...minted, ttl: count(ttl) }
}

export function packPrincipal(principal: Principal): readonly unknown[] {
  const number = principalNumbers[principal.type]
  switch (principal.type) {
    case 'admin':
    case 'monitor':
      return [number]
    case 'component':
      return [
        number,
        principal.grants.map(packGrant),
        principal.mint === true,
        ...(principal.backup ? [true] : []),
      ]
    case 'app':
      return [number, principal.app, holderNumbers[principal.holder.type], principal.holder.id]
    default:
      throw new assert.AssertionError({ message: `No encoding for principal ${principal satisfies never}` })
  }
}

export function unpackPrincipal(principal: unknown): Principal {
  const [type, first, second, third] = listOf(principal, 'A principal is an array')
  if (type === principalNumbers.admin) return { type: 'admin' }
  if (type === principalNumbers.monitor) return { type: 'monitor' }
  if (type === principalNumbers.component) {
    const grants = listOf(first, 'A service token lists its grants').map(unpackGrant)
    return {
      type: 'component',
      grants,
      ...(second === true ? { mint: true } : {}),
      ...(third === true ? { backup: true } : {}),
    }
  }
  assert(type === principalNumbers.app, 'There are four kinds of principals')
  const holderType = holderTypes.get(second)
  assert(holderType !== undefined, 'An app acts for a user or as its bot')
  return { type: 'app', app: text(first), holder: { type: holderType, id: text(third) } }
}

/** The new TTL of a token: null keeps its expiry, and false removes it. */
export function packTokenTtl(ttl: Ttl | undefined): unknown {
  return ttl === 'none' ? false : (ttl ?? null)
}

export function unpackTokenTtl(ttl: unknown): { readonly ttl?: Ttl } {
  return ttl === null ? {} : { ttl: ttl === false ? 'none' : count(ttl) }
}

export function packLogin({ name, hash, grants, ttl, forget }: CommandOf<'logIn'>): readonly unknown[] {
  return [name, hash, grants.map(packGrant), ttl, forget ?? null]
}

export function unpackLogin([name, hash, grants, ttl, forget]: readonly unknown[]) {
  return {
    name: text(name),
    hash: text(hash),
    grants: listOf(grants, 'A login lists its grants').map(unpackGrant),
    ttl: count(ttl),
    ...(forget === null ? {} : { forget: count(forget) }),
  }
}

function packGrant({ store, access, prefix }: Grant): readonly unknown[] {
  return [store, accessNumbers[access], prefix ?? null]
}

function unpackGrant(grant: unknown): Grant {
  const [store, number, prefix] = listOf(grant, 'A grant is an array')
  const access = accessTypes.get(number)
  assert(access !== undefined, 'access must be read or read-write')
  return { store: text(store), access, ...(prefix === null ? {} : { prefix: text(prefix) }) }
}

export function packRestoreStep(step: RestoreStep): readonly unknown[] {
  const number = restoreStepNumbers[step.type]
  switch (step.type) {
    case 'begin':
      return [number, step.header]
    case 'tokens':
      return [number, step.number, step.tokens]
    case 'rows':
      return [number, step.number, step.rows]
    case 'link':
      return [number, step.rows, step.digest]
    case 'drop':
      return [number]
    default:
      throw new assert.AssertionError({ message: `No encoding for step ${step satisfies never}` })
  }
}

/** The version of the command stands for the flags of its step. */
export function unpackRestore(
  [token, restore, packed, ...rest]: readonly unknown[],
  version: number,
): RestoreCommand {
  assert(rest.length === 0, 'A restore step has too many fields')
  assert(typeof token === 'string' && typeof restore === 'string', 'token and restore must be strings')
  const step = unpackRestoreStep(packed)
  assert(step.type !== 'tokens' || supports(version, 'largeRestores'), 'This version has no step for tokens')
  const command = { type: 'restore', token, restore, step } as const
  if (supports(version, 'backupTokens') && step.type === 'link')
    return { ...command, step: { ...step, keepsBackupTokens: true } }
  if (version !== featureVersions.emptyKey) return command
  assert(step.type === 'rows', 'Only rows of a backup have keys')
  return { ...command, step: { ...step, hasEmptyKey: true } }
}

function unpackRestoreStep(step: unknown): RestoreStep {
  const [number, first, second, ...rest] = listOf(step, 'A step of a restore is an array')
  const type = restoreStepTypes.get(number)
  assert(type !== undefined && rest.length === 0, 'There are five steps of a restore')
  switch (type) {
    case 'begin':
      assert(first instanceof Uint8Array && second === undefined, 'A restore begins with a header')
      return { type, header: first }
    case 'tokens':
      assert(second instanceof Uint8Array, 'tokens must be bytes')
      return { type, number: count(first), tokens: second }
    case 'rows':
      assert(second instanceof Uint8Array, 'rows must be bytes')
      return { type, number: count(first), rows: second }
    case 'link':
      return { type, rows: count(first), digest: text(second) }
    case 'drop':
      assert(first === undefined && second === undefined, 'A drop has too many fields')
      return { type }
    default:
      throw new assert.AssertionError({ message: `No decoding for step ${type satisfies never}` })
  }
}

export function packDue({ store, key, revision }: DueRecord): readonly unknown[] {
  return [store, key, revision]
}

/** One command may expire at most so many records and tokens. */
const maxDue = 1000

export function unpackExpired(
  records: unknown,
  tokens: unknown,
): { readonly records: readonly DueRecord[]; readonly tokens: readonly string[] } {
  const due = {
    records: listOf(records, 'records must be an array').map(unpackDue),
    tokens: listOf(tokens, 'tokens must be an array').map(text),
  }
  assert(
    due.records.length + due.tokens.length <= maxDue,
    'An expire must name at most 1,000 records and tokens',
  )
  return due
}

function unpackDue(due: unknown): DueRecord {
  const [store, key, revision, ...rest] = listOf(due, 'A record that is due is an array')
  assert(key instanceof Uint8Array && rest.length === 0, 'A record that is due has three fields')
  return { store: storeNumber(store), key, revision: count(revision) }
}

export function listOf(value: unknown, what: string): readonly unknown[] {
  assert(Array.isArray(value), what)
  return value
}

export function text(value: unknown): string {
  assert(typeof value === 'string', 'A name must be a string')
  return value
}

export function count(value: unknown): number {
  assert(isCount(value), 'A count must be a whole number')
  return value
}

export function storeNumber(value: unknown): number {
  assert(isCount(value) && value <= maxStoreNumber, 'A store number is a u32')
  return value
}

export function isCount(value: unknown): value is number {
  return isNumber(value) && Number.isSafeInteger(value) && value >= 0
}

function isNumber(value: unknown): value is number {
  return typeof value === 'number'
}

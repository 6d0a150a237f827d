// The parts of commands as arrays of plain values. `commands.ts` encodes and decodes them.

import assert from 'node:assert/strict'
import { definitionOf, operations } from '../model/operations.ts'
import {
  extendedSettings,
  hasExtendedSettings,
  type SettingChanges,
  settingNames,
} from '../model/settings.ts'
import type {
  AdminCommand,
  Condition,
  DueRecord,
  Grant,
  Operation,
  Principal,
  RequestId,
  RestoreStep,
  StoreDefinition,
  TokenDefinition,
  TransactionCondition,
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

const restoreStepNumbers = { begin: 1, rows: 2, link: 3, drop: 4 } as const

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

export function unpackCondition(condition: unknown): Condition {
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
  const [type, ...rest] = listOf(once, 'A request id must be an array')
  if (type === requestIdNumbers.session) {
    const [session, seq, acked] = rest
    assert(rest.length === 3 && typeof session === 'string', 'A request id must name its session')
    assert(
      isCount(seq) && isCount(acked) && acked < seq,
      'seq and acked must be whole numbers, and acked below seq',
    )
    return { type: 'session', session, seq, acked }
  }
  const [key, digest] = rest
  assert(
    type === requestIdNumbers.key && rest.length === 2,
    'A request id must be a session or an idempotency key',
  )
  assert(
    typeof key === 'string' && /^[\x21-\x7e]{1,128}$/.test(key),
    'An idempotency key must be 1 to 128 visible ASCII characters',
  )
  assert(digest instanceof Uint8Array && digest.length === 32, 'A digest is SHA-256')
  return { type: 'key', key, digest }
}

export function packTransactionCondition(condition: TransactionCondition): readonly unknown[] {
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

export function unpackTransactionCondition(condition: unknown): TransactionCondition {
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
export function packOperation(operation: Operation, version: number): readonly unknown[] {
  const number = operations[operation.type].inTransaction
  if (operation.type === 'deletePrefix') return [number, operation.store, operation.prefix]
  return [number, operation.store, operation.key, ...definitionOf(operation.type).pack(operation, version)]
}

export function unpackOperation(operation: unknown, version: number): Operation {
  const [number, store, key, ...rest] = listOf(operation, 'An operation is an array')
  const type = operationTypes.get(number)
  assert(type !== undefined && operations[type].since <= version, 'An operation must exist in its version')
  assert(typeof store === 'string' && key instanceof Uint8Array, 'An operation names a store and a key')
  if (type !== 'deletePrefix')
    return { type, store, key, ...definitionOf(type).unpack(rest, version) } as Operation
  assert(rest.length === 0, 'A deletePrefix names a store and a prefix')
  return { type, store, prefix: key }
}

export function packAdminFields(command: AdminCommand): readonly unknown[] {
  switch (command.type) {
    case 'createStore':
      return packDefinition(command.definition)
    case 'updateStore':
      return [command.name, packChanges(command.changes)]
    case 'updateApp':
      return [command.app, packChanges(command.changes)]
    case 'dropStore':
    case 'revokeToken':
      return [command.name]
    case 'mintToken':
      return packMinted(command.minted)
    case 'rotateToken':
      return [command.name, command.hash, command.overlap]
    case 'removeApp':
      return [command.app]
    default:
      throw new assert.AssertionError({ message: `No encoding for command ${command satisfies never}` })
  }
}

type AdminFields = AdminCommand extends infer One
  ? One extends AdminCommand
    ? Omit<One, 'token' | 'once'>
    : never
  : never

export function unpackAdminFields(type: AdminCommand['type'], fields: readonly unknown[]): AdminFields {
  const [first, second, third] = fields
  switch (type) {
    case 'createStore':
      return { type, definition: unpackDefinition(fields) }
    case 'updateStore':
      return { type, name: text(first), changes: unpackChanges(second) }
    case 'updateApp':
      return { type, app: text(first), changes: unpackChanges(second) }
    case 'dropStore':
    case 'revokeToken':
      return { type, name: text(first) }
    case 'mintToken':
      return { type, minted: unpackMinted(fields) }
    case 'rotateToken':
      assert(isCount(third), 'overlap must be a whole number of milliseconds')
      return { type, name: text(first), hash: text(second), overlap: third }
    case 'removeApp':
      return { type, app: text(first) }
    default:
      throw new assert.AssertionError({ message: `No decoding for command ${type satisfies never}` })
  }
}

const definitionFields = ['ttl', 'maxValueBytes', ...extendedSettings] as const

function packDefinition(definition: StoreDefinition): readonly unknown[] {
  const names = hasExtendedSettings(definition) ? definitionFields : definitionFields.slice(0, 2)
  return [definition.name, ...names.map((name) => definition[name] ?? null)]
}

function unpackDefinition([name, ...values]: readonly unknown[]): StoreDefinition {
  const fields = values.flatMap((value, at) => (value === null ? [] : [[definitionFields[at], count(value)]]))
  return { name: text(name), ...Object.fromEntries(fields) }
}

/** False stands for a setting that stays. */
function packChanges(changes: SettingChanges): readonly unknown[] {
  return settingNames.map((name) => (changes[name] === undefined ? false : changes[name]))
}

function unpackChanges(changes: unknown): SettingChanges {
  const values = listOf(changes, 'changes must be an array')
  assert(values.length === settingNames.length, 'changes must have one field for each setting')
  return Object.fromEntries(
    values.flatMap((value, at) =>
      value === false ? [] : [[settingNames[at], value === null ? null : count(value)]],
    ),
  )
}

function packMinted({ name, hash, principal, ttl }: TokenDefinition): readonly unknown[] {
  return [name, hash, packPrincipal(principal), ttl ?? null]
}

function unpackMinted([name, hash, principal, ttl]: readonly unknown[]): TokenDefinition {
  const minted = { name: text(name), hash: text(hash), principal: unpackPrincipal(principal) }
  return ttl === null ? minted : { ...minted, ttl: count(ttl) }
}

function packPrincipal(principal: Principal): readonly unknown[] {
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

function unpackPrincipal(principal: unknown): Principal {
  const [type, first, second, third] = listOf(principal, 'A principal is an array')
  if (type === principalNumbers.admin) return { type: 'admin' }
  if (type === principalNumbers.monitor) return { type: 'monitor' }
  if (type === principalNumbers.component) {
    const grants = listOf(first, 'A component lists its grants').map(unpackGrant)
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

export function unpackRestoreStep(step: unknown): RestoreStep {
  const [number, first, second, ...rest] = listOf(step, 'A step of a restore is an array')
  const type = restoreStepTypes.get(number)
  assert(type !== undefined && rest.length === 0, 'There are four steps of a restore')
  switch (type) {
    case 'begin':
      assert(first instanceof Uint8Array && second === undefined, 'A restore begins with a header')
      return { type, header: first }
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

function isCount(value: unknown): value is number {
  return isNumber(value) && Number.isSafeInteger(value) && value >= 0
}

function isNumber(value: unknown): value is number {
  return typeof value === 'number'
}

// Checks the fields of each command as MessagePack has them, and gives them their names.

import assert from 'node:assert/strict'
import { supports } from '../model/features.ts'
import { isLeaseId } from '../model/leases.ts'
import { definitionOf } from '../model/operations.ts'
import { extendedSettings } from '../model/settings.ts'
import type {
  AdminCommand,
  Command,
  Condition,
  KeyCommand,
  RepeatableCommand,
  RestoreCommand,
} from '../model/types.ts'
import {
  count,
  listOf,
  storeNumber,
  unpackAdminFields,
  unpackCondition,
  unpackExpired,
  unpackOperation,
  unpackRequestId,
  unpackRestoreStep,
  unpackTransactionCondition,
} from './command-shapes.ts'

/** Takes all fields of the command. From version 2 on the last one is `once`, which may be null from version 3 on. */
export function unpackKeyCommand(
  type: KeyCommand['type'],
  fields: readonly unknown[],
  version: number,
): KeyCommand {
  const { 2: token, 3: store, 4: key, 5: conditions } = fields
  const end = version === 1 ? fields.length : fields.length - 1
  assert(
    typeof token === 'string' && typeof store === 'string',
    'A command must name its token and its store',
  )
  assert(key instanceof Uint8Array && end >= 6, 'A command must have a key and conditions')
  // Added to the operation's own fields one by one, because spreading is slow and most commands are decoded here.
  const command: Record<string, unknown> = definitionOf(type).unpack(fields.slice(6, end), version)
  command['type'] = type
  command['token'] = token
  command['store'] = store
  command['key'] = key
  command['conditions'] = unpackConditions(conditions)
  if (version === 2 || (version > 2 && fields[end] !== null)) command['once'] = unpackRequestId(fields[end])
  return command as KeyCommand
}

function unpackConditions(conditions: unknown): readonly Condition[] {
  const list = listOf(conditions, 'A command lists its conditions')
  return list.length === 0 ? none : list.map(unpackCondition)
}

const none: readonly Condition[] = []

export function unpackOpenSession([token, session, ...rest]: readonly unknown[]): Command {
  assert(rest.length === 0, 'A command to open a session has four fields')
  assert(typeof token === 'string' && typeof session === 'string', 'token and session must be strings')
  return { type: 'openSession', token, session }
}

export function unpackOwn(type: 'expire' | 'collect', [first, second, ...rest]: readonly unknown[]): Command {
  assert(rest.length === 0, 'An internal command has too many fields')
  if (type === 'collect') {
    assert(second === undefined, 'A store is collected by its number')
    return { type, store: storeNumber(first) }
  }
  return { type, ...unpackExpired(first, second) }
}

export function withEmptyKey(command: RestoreCommand): RestoreCommand {
  const { step } = command
  assert(step.type === 'rows', 'Only rows of a backup have keys')
  return { ...command, step: { ...step, hasEmptyKey: true } }
}

export function unpackRestore([token, restore, step, ...rest]: readonly unknown[]): RestoreCommand {
  assert(rest.length === 0, 'A restore step has too many fields')
  assert(typeof token === 'string' && typeof restore === 'string', 'token and restore must be strings')
  return { type: 'restore', token, restore, step: unpackRestoreStep(step) }
}

/** For commands of version 3 or later. */
export function unpackLater(
  type: Exclude<RepeatableCommand, KeyCommand>['type'],
  [token, ...rest]: readonly unknown[],
  version: number,
): RepeatableCommand {
  assert(typeof token === 'string', 'A command names its token')
  const last = rest.at(-1)
  const once = last === null ? {} : { once: unpackRequestId(last) }
  const fields = rest.slice(0, -1)
  const expectFields = (length: number): void =>
    assert(fields.length === length, `${type} has ${length} fields`)
  if (isAdminType(type)) {
    const added = type === 'createStore' && supports(version, 'history') ? extendedSettings.length : 0
    expectFields(adminFieldCounts[type] + added)
    return { token, ...unpackAdminFields(type, fields), ...once }
  }
  switch (type) {
    case 'deleteRange': {
      const [store, prefix, start = null, end = null] = fields
      expectFields(supports(version, 'emptyKey') ? 4 : 2)
      assert(
        typeof store === 'string' && prefix instanceof Uint8Array,
        'A range must have a store and a prefix',
      )
      return {
        type,
        token,
        store,
        prefix,
        ...unpackBound('start', start),
        ...unpackBound('end', end),
        ...once,
      }
    }
    case 'grantLease':
    case 'renewLease':
    case 'revokeLease': {
      const [lease, ttl] = fields
      expectFields(type === 'grantLease' ? 2 : 1)
      assert(isLeaseId(lease) && ttl !== 0, 'A lease must have an id, and a ttl above 0')
      return type === 'grantLease'
        ? { type, token, lease, ttl: count(ttl), ...once }
        : { type, token, lease, ...once }
    }
    case 'transaction': {
      expectFields(3)
      const [conditions, then, otherwise] = fields.map((list) =>
        listOf(list, 'A transaction has three lists'),
      )
      const operation = (one: unknown) => unpackOperation(one, version)
      return {
        type,
        token,
        if: (conditions ?? []).map(unpackTransactionCondition),
        // biome-ignore lint/suspicious/noThenProperty: the contract's name for it; no array can be called.
        then: (then ?? []).map(operation),
        else: (otherwise ?? []).map(operation),
        ...once,
      }
    }
    default:
      return type satisfies never
  }
}

function unpackBound<Name extends 'start' | 'end'>(
  name: Name,
  bound: unknown,
): { readonly [N in Name]?: Uint8Array } {
  if (bound === null) return {}
  assert(bound instanceof Uint8Array, 'The bound of a range is a key')
  return { [name]: bound } as { readonly [N in Name]: Uint8Array }
}

export function isAdminType(type: Command['type']): type is AdminCommand['type'] {
  return Object.hasOwn(adminFieldCounts, type)
}

const adminFieldCounts: Record<AdminCommand['type'], number> = {
  createStore: 3,
  updateStore: 2,
  updateApp: 2,
  dropStore: 1,
  mintToken: 4,
  revokeToken: 1,
  rotateToken: 3,
  removeApp: 1,
}

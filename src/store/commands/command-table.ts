// One row for each command: its number, its versions, its fields in the log, and how it is scheduled. `apply/command-handlers.ts` has
// what it does.
//
// Every member must decode and refuse the same bytes for ever. So the number, versions and fields of a released row never change.

import assert from 'node:assert/strict'
import { versionOfAction } from '../model/audit.ts'
import { commandVersion, featureVersions, supports } from '../model/features.ts'
import { isBackupPrincipal } from '../model/grants.ts'
import { isLeaseId } from '../model/leases.ts'
import { definitionOf, operations, operationVersion } from '../model/operations.ts'
import { countOfType, isSmallEffects } from '../model/programs.ts'
import { extendedSettings, hasExtendedSettings } from '../model/settings.ts'
import type { Command, CommandOf, KeyCommand, RepeatableCommand } from '../model/types.ts'
import { packAudit, unpackAudit } from './audit-shapes.ts'
import {
  count,
  isCount,
  packChanges,
  packCondition,
  packDefinition,
  packDue,
  packLogin,
  packMinted,
  packPrincipal,
  packRequestId,
  packRestoreStep,
  packTokenTtl,
  packTransaction,
  storeNumber,
  text,
  unpackChanges,
  unpackConditions,
  unpackDefinition,
  unpackExpired,
  unpackLogin,
  unpackMinted,
  unpackPrincipal,
  unpackRange,
  unpackRequestId,
  unpackRestore,
  unpackTokenTtl,
  unpackTransaction,
} from './command-shapes.ts'
import { packPurge, unpackLimit, unpackPurge, unpackTrim } from './history-shapes.ts'
import { packEffects, packEvaluate, unpackEffects, unpackEvaluate } from './program-shapes.ts'

type Fields = readonly unknown[]

/** A command is an array: its version, its number, then its fields. */
type CommandRow<C> = {
  /** Below 128, and unique. */
  readonly number: number
  /** The first command version that has it. */
  readonly since: number
  /** False for a later version whose released members do not decode it. By default all later versions have it. */
  existsIn?(version: number): boolean
  /** The version in which it is written; `since` by default. Every member has the version `understood`. */
  versionOf?(command: C, understood: number): number
  pack(command: C, version: number): Fields
  /** Throws an assertion error for fields that this version does not have. */
  unpack(fields: Fields, version: number): C

  /** Whether it can make the state larger. Then it is refused while disks are full (`safety.md`, rule 27). */
  grows(command: C): boolean
  /** Whether it reads more than the rows that `apply/steps.ts` locates for it, or works long. Then it is applied alone, in slices. */
  needsOwnFetch(command: C): boolean
  /** Whether later commands may mean other stores, tokens or leases after it. Then their rows are fetched only after it is applied. */
  readonly endsGroup: boolean
  /** The leader proposes it to remove or bound data. A queue that is full for writers still takes it (rule 27). */
  readonly isUpkeep?: true
}

const always = () => true
const never = () => false

const { sessions, baseline, exactExpiry, emptyKey, programs, storeSettings, history, leases, tokenSecrets } =
  featureVersions

/** The commands for stores and tokens that version 3 has. */
const administration = {
  since: baseline,
  existsIn: (version: number) => version !== emptyKey,
  endsGroup: true,
}

const commandTable: { readonly [Type in Command['type']]: CommandRow<CommandOf<Type>> } = {
  set: keyCommand('set', 1),
  // Version 3 added nothing to a delete, and its members do not read one.
  delete: { ...keyCommand('delete', 2), existsIn: (version) => version !== baseline },
  openSession: {
    number: 3,
    since: sessions,
    existsIn: (version) => version === sessions,
    pack: ({ token, session }) => [token, session],
    unpack: ([token, session, ...rest]) => {
      assert(rest.length === 0, 'A command to open a session has four fields')
      assert(typeof token === 'string' && typeof session === 'string', 'token and session must be strings')
      return { type: 'openSession', token, session }
    },
    grows: never,
    needsOwnFetch: never,
    endsGroup: false,
  },
  increment: keyCommand('increment', 4),
  touch: keyCommand('touch', 5),
  deleteRange: repeatable('deleteRange', {
    number: 6,
    since: baseline,
    versionOf: ({ start, end }) =>
      start === undefined && end === undefined ? baseline : featureVersions.rangeBounds,
    fieldCount: (version) => (supports(version, 'rangeBounds') ? 4 : 2),
    pack: ({ store, prefix, start, end }, version) =>
      supports(version, 'rangeBounds') ? [store, prefix, start ?? null, end ?? null] : [store, prefix],
    unpack: unpackRange,
    grows: never,
    needsOwnFetch: always,
    endsGroup: false,
  }),
  transaction: repeatable('transaction', {
    number: 7,
    since: baseline,
    // The conditions do not affect the version, because for a member that knows no empty key, the empty key does not exist.
    versionOf: (command, understood) =>
      [...command.then, ...command.else].reduce<number>(
        (highest, one) => Math.max(highest, operationVersion(one, understood)),
        baseline,
      ),
    fieldCount: 3,
    pack: packTransaction,
    unpack: unpackTransaction,
    grows: (command) => [...command.then, ...command.else].some(({ type }) => operations[type].grows),
    needsOwnFetch: always,
    endsGroup: false,
  }),
  createStore: repeatable('createStore', {
    number: 8,
    ...administration,
    versionOf: ({ definition }) => (hasExtendedSettings(definition) ? storeSettings : baseline),
    fieldCount: (version) => 3 + (supports(version, 'storeSettings') ? extendedSettings.length : 0),
    pack: ({ definition }) => packDefinition(definition),
    unpack: (fields) => ({ definition: unpackDefinition(fields) }),
    grows: always,
    needsOwnFetch: never,
  }),
  dropStore: repeatable('dropStore', {
    number: 9,
    ...administration,
    fieldCount: 1,
    pack: ({ name }) => [name],
    unpack: ([name]) => ({ name: text(name) }),
    grows: never,
    needsOwnFetch: never,
  }),
  mintToken: repeatable('mintToken', {
    number: 10,
    ...administration,
    versionOf: ({ minted }) =>
      isBackupPrincipal(minted.principal) ? featureVersions.backupTokens : baseline,
    fieldCount: 4,
    pack: ({ minted }) => packMinted(minted),
    unpack: (fields) => ({ minted: unpackMinted(fields) }),
    grows: always,
    needsOwnFetch: never,
  }),
  revokeToken: repeatable('revokeToken', {
    number: 11,
    ...administration,
    fieldCount: 1,
    pack: ({ name }) => [name],
    unpack: ([name]) => ({ name: text(name) }),
    grows: never,
    needsOwnFetch: always,
  }),
  rotateToken: repeatable('rotateToken', {
    number: 12,
    ...administration,
    versionOf: ({ ttl }) => (ttl === undefined ? baseline : tokenSecrets),
    fieldCount: (version) => (supports(version, 'tokenSecrets') ? 4 : 3),
    pack: ({ name, hash, overlap, ttl }) => [
      name,
      hash,
      overlap,
      ...(ttl === undefined ? [] : [packTokenTtl(ttl)]),
    ],
    unpack: ([name, hash, overlap, ttl = null]) => {
      assert(isCount(overlap), 'overlap must be a whole number of milliseconds')
      return { name: text(name), hash: text(hash), overlap, ...unpackTokenTtl(ttl) }
    },
    grows: always,
    needsOwnFetch: always,
  }),
  updateToken: repeatable('updateToken', {
    number: 31,
    since: tokenSecrets,
    fieldCount: 3,
    pack: ({ name, principal, ttl }) => [
      name,
      principal === undefined ? null : packPrincipal(principal),
      packTokenTtl(ttl),
    ],
    unpack: ([name, principal, ttl]) => ({
      name: text(name),
      ...(principal === null ? {} : { principal: unpackPrincipal(principal) }),
      ...unpackTokenTtl(ttl),
    }),
    // A full disk must not keep an operator from taking a grant away, or from saving a token that is about to expire.
    grows: never,
    needsOwnFetch: always,
    endsGroup: true,
  }),
  logIn: repeatable('logIn', {
    number: 32,
    since: tokenSecrets,
    fieldCount: 5,
    pack: packLogin,
    unpack: unpackLogin,
    grows: always,
    needsOwnFetch: never,
    endsGroup: true,
  }),
  removeApp: repeatable('removeApp', {
    number: 13,
    ...administration,
    fieldCount: 1,
    pack: ({ app }) => [app],
    unpack: ([app]) => ({ app: text(app) }),
    grows: never,
    needsOwnFetch: always,
  }),
  expire: {
    number: 14,
    since: baseline,
    existsIn: (version) => version <= exactExpiry || supports(version, 'versionedRules'),
    versionOf: (_, understood) => expireVersion(understood),
    pack: ({ records, tokens }) => [records.map(packDue), tokens],
    unpack: ([records, tokens, ...rest]) => {
      assert(rest.length === 0, 'An internal command has too many fields')
      return { type: 'expire', ...unpackExpired(records, tokens) }
    },
    grows: never,
    needsOwnFetch: always,
    endsGroup: true,
    isUpkeep: true,
  },
  collect: {
    number: 15,
    since: baseline,
    existsIn: (version) => version === baseline,
    pack: ({ store }) => [store],
    unpack: ([store, second, ...rest]) => {
      assert(rest.length === 0, 'An internal command has too many fields')
      assert(second === undefined, 'A store is collected by its number')
      return { type: 'collect', store: storeNumber(store) }
    },
    grows: never,
    needsOwnFetch: always,
    endsGroup: false,
    isUpkeep: true,
  },
  restore: {
    number: 16,
    since: baseline,
    versionOf: ({ step }, understood) => {
      if (step.type === 'tokens') return featureVersions.largeRestores
      if (step.type === 'rows' && step.hasEmptyKey === true) return emptyKey
      // With older members the restore goes ahead without that right, because the data matters more than a token.
      return step.type === 'link' && step.keepsBackupTokens && supports(understood, 'backupTokens')
        ? featureVersions.backupTokens
        : baseline
    },
    pack: ({ token, restore, step }) => [token, restore, packRestoreStep(step)],
    unpack: unpackRestore,
    grows: ({ step }) => step.type !== 'drop',
    needsOwnFetch: always,
    endsGroup: true,
  },
  evaluate: {
    number: 17,
    since: programs,
    pack: packEvaluate,
    unpack: unpackEvaluate,
    grows: never,
    needsOwnFetch: never,
    endsGroup: false,
  },
  effects: {
    number: 18,
    since: programs,
    pack: packEffects,
    unpack: unpackEffects,
    grows: ({ steps }) => steps.some((step) => countOfType(step, 'set') > 0),
    needsOwnFetch: (command) => !isSmallEffects(command),
    endsGroup: false,
  },
  updateStore: repeatable('updateStore', {
    number: 19,
    since: storeSettings,
    fieldCount: 2,
    pack: ({ name, changes }) => [name, packChanges(changes)],
    unpack: ([name, changes]) => ({ name: text(name), changes: unpackChanges(changes) }),
    grows: never,
    needsOwnFetch: never,
    endsGroup: true,
  }),
  updateApp: repeatable('updateApp', {
    number: 20,
    since: storeSettings,
    fieldCount: 2,
    pack: ({ app, changes }) => [app, packChanges(changes)],
    unpack: ([app, changes]) => ({ app: text(app), changes: unpackChanges(changes) }),
    grows: never,
    needsOwnFetch: never,
    endsGroup: true,
  }),
  grantLease: repeatable('grantLease', {
    number: 21,
    since: leases,
    fieldCount: 2,
    pack: ({ lease, ttl }) => [lease, ttl],
    unpack: ([lease, ttl]) => ({ lease: leaseId(lease, ttl), ttl: count(ttl) }),
    grows: always,
    needsOwnFetch: never,
    endsGroup: true,
  }),
  renewLease: repeatable('renewLease', {
    number: 22,
    since: leases,
    fieldCount: 1,
    pack: ({ lease }) => [lease],
    unpack: ([lease]) => ({ lease: leaseId(lease) }),
    grows: never,
    needsOwnFetch: never,
    endsGroup: false,
  }),
  revokeLease: repeatable('revokeLease', {
    number: 23,
    since: leases,
    fieldCount: 1,
    pack: ({ lease }) => [lease],
    unpack: ([lease]) => ({ lease: leaseId(lease) }),
    grows: never,
    needsOwnFetch: never,
    endsGroup: true,
  }),
  trimHistory: {
    number: 25,
    since: history,
    pack: ({ store, maxBytes }) => [store, maxBytes],
    unpack: unpackTrim,
    grows: never,
    needsOwnFetch: always,
    endsGroup: false,
    isUpkeep: true,
  },
  purgeHistory: {
    number: 26,
    since: history,
    pack: packPurge,
    unpack: unpackPurge,
    grows: never,
    needsOwnFetch: always,
    endsGroup: false,
  },
  limitHistory: {
    number: 27,
    since: featureVersions.historyLimit,
    pack: ({ room }) => [room ?? null],
    unpack: unpackLimit,
    grows: never,
    needsOwnFetch: never,
    endsGroup: false,
    isUpkeep: true,
  },
  collectRange: {
    number: 28,
    since: featureVersions.tombstones,
    pack: () => [],
    unpack: (fields) => {
      assert(fields.length === 0, 'An internal command has too many fields')
      return { type: 'collectRange' }
    },
    grows: never,
    needsOwnFetch: always,
    endsGroup: false,
    isUpkeep: true,
  },
  audit: {
    number: 30,
    since: featureVersions.audit,
    versionOf: ({ report }) => versionOfAction(report.action),
    pack: packAudit,
    unpack: unpackAudit,
    grows: never,
    needsOwnFetch: never,
    endsGroup: false,
  },
}

/** The row of a type. Call its functions only with commands of that type. */
export function rowOf(type: Command['type']): CommandRow<Command> {
  return commandTable[type]
}

const typesByNumber = new Map<unknown, Command['type']>(
  Object.entries(commandTable).map(([type, { number }]) => [number, type as Command['type']]),
)
assert(typesByNumber.size === Object.keys(commandTable).length, 'Every command must have a number of its own')

/** Undefined if no command has this number. */
export function typeNumbered(number: unknown): Command['type'] | undefined {
  return typesByNumber.get(number)
}

/** Whether members of this version decode a command of this type in that version. */
export function existsIn(type: Command['type'], version: number): boolean {
  if (version === exactExpiry && type !== 'expire') return false
  const row = commandTable[type]
  return version >= row.since && row.existsIn?.(version) !== false
}

/** The version of an `expire`, which also puts the rules of that version in force. */
export function expireVersion(understood: number): number {
  if (supports(understood, 'versionedRules')) return Math.min(understood, commandVersion)
  return supports(understood, 'exactExpiry') ? exactExpiry : baseline
}

/**
 * The row of a write of one key, from its row in `model/operations.ts`. Its fields are token, store, key, conditions and those of the
 * operation. From version 2 on the last one is `once`, which may be null from version 3 on.
 */
function keyCommand<Type extends KeyCommand['type']>(
  type: Type,
  number: number,
): CommandRow<CommandOf<Type>> {
  const operation = definitionOf(type)
  const row: CommandRow<KeyCommand> = {
    number,
    since: operation.since,
    versionOf: (command, understood) =>
      Math.max(operationVersion(command, understood), command.once === undefined ? 1 : sessions),
    pack: (command, version) => {
      const { token, store, key, conditions, once } = command
      const own = operation.pack(command, version)
      // Filled by position, because an array that grows takes several times the memory.
      const fields = new Array<unknown>(own.length + (version >= sessions ? 5 : 4))
      fields[0] = token
      fields[1] = store
      fields[2] = key
      fields[3] = conditions.length === 0 ? conditions : conditions.map(packCondition)
      for (let at = 0; at < own.length; at++) fields[4 + at] = own[at]
      if (version >= sessions) fields[4 + own.length] = once === undefined ? null : packRequestId(once)
      return fields
    },
    unpack: (fields, version) => {
      const { 0: token, 1: store, 2: key, 3: conditions } = fields
      const end = version >= sessions ? fields.length - 1 : fields.length
      assert(
        typeof token === 'string' && typeof store === 'string',
        'A command must name its token and its store',
      )
      assert(key instanceof Uint8Array && end >= 4, 'A command must have a key and conditions')
      // Added to the operation's own fields one by one, because spreading is slow and most commands are decoded here.
      const command: Record<string, unknown> = operation.unpack(fields.slice(4, end), version)
      command['type'] = type
      command['token'] = token
      command['store'] = store
      command['key'] = key
      command['conditions'] = unpackConditions(conditions)
      if (version === sessions || (version > sessions && fields[end] !== null))
        command['once'] = unpackRequestId(fields[end])
      return command as KeyCommand
    },
    grows: operation.grows ? always : never,
    needsOwnFetch: never,
    endsGroup: false,
  }
  return row as CommandRow<CommandOf<Type>>
}

/** `pack` and `unpack` concern only the command's own fields, and `fieldCount` is their number. */
type RepeatableRow<C> = Omit<CommandRow<C>, 'unpack'> & {
  readonly fieldCount: number | ((version: number) => number)
  unpack(fields: Fields, version: number): Omit<C, 'type' | 'token' | 'once'>
}

/** The row of any other write that a client may send again. Its fields are the token, its own, and `once` or null. */
function repeatable<Type extends Exclude<RepeatableCommand, KeyCommand>['type']>(
  type: Type,
  { fieldCount, pack, unpack, ...row }: RepeatableRow<CommandOf<Type>>,
): CommandRow<CommandOf<Type>> {
  return {
    ...row,
    pack: (command, version) => {
      const { token, once } = command as RepeatableCommand
      return [token, ...pack(command, version), once === undefined ? null : packRequestId(once)]
    },
    unpack: ([token, ...rest], version) => {
      assert(typeof token === 'string', 'A command names its token')
      const last = rest.pop()
      const once = last === null ? {} : { once: unpackRequestId(last) }
      const length = typeof fieldCount === 'number' ? fieldCount : fieldCount(version)
      assert(rest.length === length, `${type} has ${length} fields`)
      return { type, token, ...unpack(rest, version), ...once } as CommandOf<Type>
    },
  }
}

function leaseId(id: unknown, ttl?: unknown): string {
  assert(isLeaseId(id) && ttl !== 0, 'A lease must have an id, and a ttl above 0')
  return id
}

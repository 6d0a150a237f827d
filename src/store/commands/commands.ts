// Encodes and decodes commands as MessagePack.

import assert from 'node:assert/strict'
import { Packr } from 'msgpackr'
import { asBuffer } from '../../runtime/bytes.ts'
import { versionOfAction } from '../model/audit.ts'
import { commandVersion, featureVersions, supports } from '../model/features.ts'
import { isBackupPrincipal } from '../model/grants.ts'
import { definitionOf, operations, operationVersion } from '../model/operations.ts'
import { hasExtendedSettings } from '../model/settings.ts'
import type { Command, KeyCommand, RepeatableCommand, RestoreStep } from '../model/types.ts'
import { valueBytesOf } from '../model/types.ts'
import { packAudit, unpackAudit } from './audit-shapes.ts'
import { readFields } from './command-fields.ts'
import {
  isAdminType,
  unpackKeyCommand,
  unpackLater,
  unpackOpenSession,
  unpackOwn,
  unpackRestore,
  withEmptyKey,
} from './command-reading.ts'
import {
  listOf,
  namesOf,
  packAdminFields,
  packCondition,
  packDue,
  packOperation,
  packRequestId,
  packRestoreStep,
  packTransactionCondition,
} from './command-shapes.ts'
import { packHistoryCommand, unpackHistoryCommand } from './history-shapes.ts'
import { packProgram, unpackEffects, unpackEvaluate } from './program-shapes.ts'

/**
 * The command has a version or type that this build does not know. If the build guessed, this replica would differ from the others. So the
 * node stops until it is updated.
 */
export class UnknownCommandError extends Error {
  override readonly name = 'UnknownCommandError'
  constructor(version: unknown, type: unknown) {
    super(
      `The log holds a command of version ${version} and type ${type}, which this build does not know. Install a newer Trivet on this node.`,
    )
  }
}

// A command is an array: version, type, then the fields of the type in order. Arrays need no names on the wire. Without records and shared
// structures, every command can be decoded alone.
const packr = new Packr({ useRecords: false, moreTypes: false, int64AsType: 'number' })

/** The size of msgpackr's first buffer. */
const smallBytes = 8 * 1024

/** A buffer larger than this is not used for further commands. */
const keptBytes = 256 * 1024

/**
 * All encoders of msgpackr in a process write into one buffer and return views of it. For a large value msgpackr makes the buffer four
 * times as large, and keeps it. A value of 4 MB then kept 16 MiB in memory for each small command that was still in use.
 */
function pack(fields: readonly unknown[]): Uint8Array {
  const bytes = packr.pack(fields)
  if (bytes.buffer.byteLength > keptBytes) packr.useBuffer(Buffer.allocUnsafeSlow(smallBytes))
  return bytes
}

/** Prepares the buffer for a command with a value of so many bytes. A large value gets a buffer of its own size. */
function makeRoom(bytes: number): void {
  if (bytes > keptBytes) packr.useBuffer(Buffer.allocUnsafeSlow(bytes + smallBytes))
}

/** The writes of one key have their numbers in `model/operations.ts`. */
const typeNumbers = {
  openSession: 3,
  deleteRange: 6,
  transaction: 7,
  createStore: 8,
  dropStore: 9,
  mintToken: 10,
  revokeToken: 11,
  rotateToken: 12,
  removeApp: 13,
  expire: 14,
  collect: 15,
  restore: 16,
  evaluate: 17,
  effects: 18,
  updateStore: 19,
  updateApp: 20,
  grantLease: 21,
  renewLease: 22,
  revokeLease: 23,
  trimHistory: 25,
  purgeHistory: 26,
  limitHistory: 27,
  audit: 30,
} as const satisfies Record<Exclude<Command, KeyCommand>['type'], number>

const types = namesOf(typeNumbers)

const keyTypes = new Map<unknown, KeyCommand['type']>()
for (const [type, definition] of Object.entries(operations)) {
  if (!('command' in definition)) continue
  const { command } = definition
  assert(!types.has(command) && !keyTypes.has(command), 'Every command must have a number of its own')
  keyTypes.set(command, type as KeyCommand['type'])
}

/**
 * `understood` is the highest version that every member is known to understand. The bytes are a view into a buffer that other commands
 * share, so never write to them.
 */
export function encodeCommand(command: Command, understood = 3): Uint8Array {
  if ('key' in command) return packKeyCommand(command, understood)
  switch (command.type) {
    case 'deleteRange': {
      const { store, prefix, start, end } = command
      if (start === undefined && end === undefined) return packLater(command, 3, [store, prefix])
      return packLater(command, featureVersions.emptyKey, [store, prefix, start ?? null, end ?? null])
    }
    case 'transaction':
      return packTransaction(command, understood)
    case 'evaluate':
    case 'effects':
      makeRoom(valueBytesOf(command))
      return pack([featureVersions.programs, typeNumbers[command.type], ...packProgram(command)])
    case 'audit':
      return pack([versionOfAction(command.report.action), typeNumbers.audit, ...packAudit(command)])
    case 'mintToken':
      return packLater(
        command,
        isBackupPrincipal(command.minted.principal) ? featureVersions.backupTokens : 3,
        packAdminFields(command),
      )
    case 'createStore':
      return packLater(
        command,
        hasExtendedSettings(command.definition) ? featureVersions.history : 3,
        packAdminFields(command),
      )
    case 'updateStore':
    case 'updateApp':
      return packLater(command, featureVersions.history, packAdminFields(command))
    case 'dropStore':
    case 'revokeToken':
    case 'rotateToken':
    case 'removeApp':
      return packLater(command, 3, packAdminFields(command))
    case 'grantLease':
      return packLater(command, featureVersions.history, [command.lease, command.ttl])
    case 'renewLease':
    case 'revokeLease':
      return packLater(command, featureVersions.history, [command.lease])
    case 'openSession':
      return pack([2, typeNumbers.openSession, command.token, command.session])
    case 'expire':
      return pack([
        expireVersion(understood),
        typeNumbers.expire,
        command.records.map(packDue),
        command.tokens,
      ])
    case 'trimHistory':
    case 'purgeHistory':
      return pack([featureVersions.history, typeNumbers[command.type], ...packHistoryCommand(command)])
    case 'limitHistory':
      return pack([featureVersions.historyLimit, typeNumbers.limitHistory, ...packHistoryCommand(command)])
    case 'collect':
      return pack([3, typeNumbers.collect, command.store])
    case 'restore':
      return pack([
        restoreVersion(command.step, understood),
        typeNumbers.restore,
        command.token,
        command.restore,
        packRestoreStep(command.step),
      ])
    default:
      throw new assert.AssertionError({ message: `No encoding for command ${command satisfies never}` })
  }
}

/** The version of an `expire`, which also puts the rules of that version in force. */
export function expireVersion(understood: number): number {
  if (supports(understood, 'history')) return Math.min(understood, commandVersion)
  return supports(understood, 'exactExpiry') ? featureVersions.exactExpiry : 3
}

function restoreVersion(step: RestoreStep, understood: number): number {
  if (step.type === 'rows' && step.hasEmptyKey === true) return featureVersions.emptyKey
  // With older members the restore goes ahead without that right, because the data matters more than a token.
  return step.type === 'link' && step.keepsBackupTokens && supports(understood, 'backupTokens')
    ? featureVersions.backupTokens
    : 3
}

/**
 * Whether the command can make the state larger. Such commands are refused while disks are full. Commands that help to free space are not
 * (rule 27).
 */
export function isGrowing(command: Command): boolean {
  if ('key' in command) return operations[command.type].grows
  switch (command.type) {
    case 'grantLease':
    case 'createStore':
    case 'mintToken':
    case 'rotateToken':
      return true
    case 'transaction':
      return [...command.then, ...command.else].some(({ type }) => operations[type].grows)
    case 'effects':
      return command.steps.some((step) => step.some(({ type }) => operations[type].grows))
    case 'restore':
      return command.step.type !== 'drop'
    case 'audit':
    case 'evaluate':
    case 'renewLease':
    case 'revokeLease':
    case 'deleteRange':
    case 'updateStore':
    case 'updateApp':
    case 'dropStore':
    case 'revokeToken':
    case 'removeApp':
    case 'openSession':
    case 'expire':
    case 'trimHistory':
    case 'limitHistory':
    case 'purgeHistory':
    case 'collect':
      return false
    default:
      throw new assert.AssertionError({ message: `No answer for command ${command satisfies never}` })
  }
}

/** The version of an encoded command. Any build can read it, even if it does not know that version. Undefined if the bytes are no command. */
export function commandVersionOf(bytes: Uint8Array): number | undefined {
  const [head = 0, first, , second] = bytes
  // An array of up to 15 fields has its length in the first byte. A longer one has it in the next two bytes.
  const version = head >> 4 === 0x9 ? first : head === 0xdc ? second : undefined
  return version !== undefined && version < 0x80 ? version : undefined
}

/** Whether a command may delete a range of keys. Only transactions are decoded for this. */
export function deletesRange(bytes: Uint8Array): boolean {
  // Both have fewer than 16 fields, so their type is the third byte.
  if (bytes[2] !== typeNumbers.transaction) return bytes[2] === typeNumbers.deleteRange
  const command = decodeLogged(bytes)
  return (
    command.type === 'transaction' &&
    [...command.then, ...command.else].some(({ type }) => type === 'deletePrefix')
  )
}

/** Whether an encoded command is the write of one key. */
export function isKeyCommand(bytes: Uint8Array): boolean {
  return keyTypes.has(bytes[2])
}

/** Whether an encoded command removes what has expired or was dropped, or bounds a history. */
export function isUpkeep(bytes: Uint8Array): boolean {
  const type = types.get(bytes[2])
  return type === 'expire' || type === 'collect' || type === 'trimHistory' || type === 'limitHistory'
}

/** Whether an encoded command is an `evaluate`. */
export function isEvaluate(bytes: Uint8Array): boolean {
  return bytes[2] === typeNumbers.evaluate
}

function packKeyCommand(command: KeyCommand, understood: number): Uint8Array {
  const { type, token, store, key, conditions, once } = command
  const version = Math.max(operationVersion(command, understood), once === undefined ? 1 : 2)
  const own = definitionOf(type).pack(command, version)
  const fields = [version, operations[type].command, token, store, key, conditions.map(packCondition), ...own]
  if (version > 1) fields.push(once === undefined ? null : packRequestId(once))
  makeRoom(valueBytesOf(command))
  return pack(fields)
}

/** The conditions do not affect the version, because for a member that knows no empty key, the empty key does not exist. */
function packTransaction(command: Extract<Command, { type: 'transaction' }>, understood: number): Uint8Array {
  const all = [...command.then, ...command.else]
  const version = all.reduce((highest, one) => Math.max(highest, operationVersion(one, understood)), 3)
  // With room for keys of a usual length.
  makeRoom(valueBytesOf(command) + 128 * (command.if.length + all.length))
  const branches = [command.then, command.else].map((branch) =>
    branch.map((one) => packOperation(one, version)),
  )
  return packLater(command, version, [command.if.map(packTransactionCondition), ...branches])
}

/** From the third version on, the last field is `once`, or null if the client does not repeat the command. */
function packLater(
  command: Exclude<RepeatableCommand, KeyCommand>,
  version: number,
  fields: readonly unknown[],
): Uint8Array {
  const { type, token, once } = command
  return pack([version, typeNumbers[type], token, ...fields, once === undefined ? null : packRequestId(once)])
}

/**
 * Decodes a command. Key and value are views into the bytes. Throws `UnknownCommandError` for a command of a later version, and an
 * assertion error for bytes that are no command. `admission.ts` keeps both out of the log.
 */
export function decodeCommand(bytes: Uint8Array): Command {
  const fields = readFields(asBuffer(bytes)) ?? [...listOf(unpack(bytes), 'A command is an array')]
  const { 0: version, 1: number } = fields
  const isKnown = typeof version === 'number' && Number.isInteger(version) && version <= commandVersion
  const command = isKnown ? unpackCommand(fields, version) : undefined
  if (command === undefined) throw new UnknownCommandError(version, number)
  return command
}

/** Undefined if this version has no command of that type. */
function unpackCommand(fields: readonly unknown[], version: number): Command | undefined {
  const keyType = keyTypes.get(fields[1])
  const type = types.get(fields[1])
  if (version === featureVersions.exactExpiry)
    return type === 'expire' ? unpackOwn(type, fields.slice(2)) : undefined
  if (keyType !== undefined) {
    // Version 3 added nothing to a delete, and its members do not read one.
    const exists = version >= operations[keyType].since && !(version === 3 && keyType === 'delete')
    return exists ? unpackKeyCommand(keyType, fields, version) : undefined
  }
  const rest = fields.slice(2)
  if (type === 'openSession') return version === 2 ? unpackOpenSession(rest) : undefined
  if (type === undefined || version < 3) return undefined
  switch (type) {
    case 'updateStore':
    case 'updateApp':
    case 'grantLease':
    case 'renewLease':
    case 'revokeLease':
      return supports(version, 'history') ? unpackLater(type, rest, version) : undefined
    case 'expire':
      return version === 3 || supports(version, 'history') ? unpackOwn(type, rest) : undefined
    case 'trimHistory':
    case 'purgeHistory':
      return supports(version, 'history') ? unpackHistoryCommand(type, rest) : undefined
    case 'limitHistory':
      return supports(version, 'historyLimit') ? unpackHistoryCommand(type, rest) : undefined
    case 'collect':
      return version === 3 ? unpackOwn(type, rest) : undefined
    case 'audit':
      return supports(version, 'history') ? unpackAudit(rest, version) : undefined
    case 'restore': {
      const command = unpackRestore(rest)
      if (supports(version, 'backupTokens') && command.step.type === 'link')
        return { ...command, step: { ...command.step, keepsBackupTokens: true } }
      return version === featureVersions.emptyKey ? withEmptyKey(command) : command
    }
    case 'evaluate':
      return supports(version, 'programs') ? unpackEvaluate(rest) : undefined
    case 'effects':
      return supports(version, 'programs') ? unpackEffects(rest) : undefined
    default:
      return version === featureVersions.emptyKey && isAdminType(type)
        ? undefined
        : unpackLater(type, rest, version)
  }
}

/** No token has the empty hash, so every member refuses this command. */
const refusedCommand: Command = { type: 'openSession', token: '', session: '' }

/**
 * Like `decodeCommand`, for a command in the log. Leaders of earlier versions logged their own commands unchecked, also with a field out
 * of range. No member has ever applied such a command, so it becomes one that changes nothing. Later versions must keep refusing these
 * fields: a wider range needs a new command version.
 */
export function decodeLogged(bytes: Uint8Array): Command {
  try {
    return decodeCommand(bytes)
  } catch (error) {
    if (error instanceof assert.AssertionError && Array.isArray(unpack(bytes))) return refusedCommand
    throw error
  }
}

function unpack(bytes: Uint8Array): unknown {
  try {
    return packr.unpack(bytes)
  } catch (cause) {
    throw new assert.AssertionError({
      message: `A command of ${bytes.length} bytes is not msgpack: ${cause}`,
    })
  }
}

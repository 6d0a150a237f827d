// Builds lock names, the strings by which the leader's script queue identifies stores and keys. Also lists
// the lock names that a command writes.

import { asBuffer } from '../../runtime/bytes.ts'
import type { Command } from '../../store/model/commands.ts'
import { selfStoreName } from '../../store/model/namespaces.ts'
import { accessOf } from '../../store/model/operations.ts'
import type { WriteSetCommand } from '../../store/model/scripts.ts'
import type { WrittenLockNames } from '../node-api.ts'

/**
 * If a script writes more keys than this, the queue tracks hashes of the keys instead of their names.
 * Transactions need no such fallback, because one branch of a transaction never has more writes than this.
 */
const maxWritesTrackedByName = 1000

/**
 * The string that identifies a store in the queue's locks. For an app's own store it includes the token,
 * because each token sees different keys there.
 */
export function storeLockName(store: string, token: string): string {
  return store === selfStoreName ? `${store}:${token}` : store
}

export function keyLockName(store: string, key: Uint8Array): string {
  return `${store}/${asBuffer(key).toString('latin1')}`
}

/**
 * Lists the keys and stores that a command writes, by the names under which scripts lock them. The queue
 * delays the command while a script has locked one of these names.
 *
 * The keys of a range delete are not known in advance, so only its store is listed. A range delete therefore
 * does not wait for a script that has locked single keys. If it deletes one of them, the script's writes are
 * refused and the script runs again.
 */
export function lockNamesWrittenBy(command: Command): WrittenLockNames {
  if (command.type === 'writeSet') return lockNamesOfWriteSet(command)
  const lockNames: string[] = []
  if ('key' in command || command.type === 'deleteRange' || command.type === 'transaction') {
    const writeOperations =
      command.type === 'transaction'
        ? [...command.then, ...command.else].filter(({ type }) => accessOf(type) !== 'read')
        : [command]
    for (const operation of writeOperations) {
      const lockNameOfStore = storeLockName(operation.store, command.token)
      if ('key' in operation) lockNames.push(keyLockName(lockNameOfStore, operation.key))
      lockNames.push(lockNameOfStore)
    }
  }
  return { lockNames, keyHashes: [] }
}

/**
 * Whether a very large set of writes, whose keys are kept as hashes, includes the key with this lock name.
 * About one check in 100,000 is a false positive, which only makes a command wait or a script run again.
 */
export function matchesWrittenKeyHash({ keyHashes }: WrittenLockNames, name: string): boolean {
  if (keyHashes.length === 0) return false
  const hash = hashOfName(name)
  return keyHashes.some((hashes) => includesHash(hashes, hash))
}

function lockNamesOfWriteSet({ store: name, token, steps }: WriteSetCommand): WrittenLockNames {
  const lockNameOfStore = storeLockName(name, token)
  const writeCount = steps.reduce((sum, { length }) => sum + length, 0)
  if (writeCount <= maxWritesTrackedByName) {
    const lockNames: string[] = []
    for (const step of steps) for (const { key } of step) lockNames.push(keyLockName(lockNameOfStore, key))
    if (writeCount > 0) lockNames.push(lockNameOfStore)
    return { lockNames, keyHashes: [] }
  }
  const storePrefixHash = hashOfName(keyLockName(lockNameOfStore, new Uint8Array()))
  const hashes = new Int32Array(writeCount)
  let at = 0
  for (const step of steps)
    for (const { key } of step) hashes[at++] = key.reduce(mixHashByte, storePrefixHash)
  return { lockNames: [lockNameOfStore], keyHashes: [hashes.sort()] }
}

/** The 32-bit FNV-1a hash of a name. */
function hashOfName(name: string): number {
  let hash = 0x811c9dc5 | 0
  for (let at = 0; at < name.length; at++) hash = mixHashByte(hash, name.charCodeAt(at))
  return hash
}

function mixHashByte(hash: number, byte: number): number {
  return Math.imul(hash ^ byte, 0x01000193)
}

function includesHash(sorted: Int32Array, hash: number): boolean {
  let low = 0
  for (let high = sorted.length; low < high;) {
    const middle = (low + high) >>> 1
    if ((sorted[middle] ?? 0) < hash) low = middle + 1
    else high = middle
  }
  return sorted[low] === hash
}

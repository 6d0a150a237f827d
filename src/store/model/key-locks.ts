// Key locks keep a script's keys unchanged while the script runs. The node that evaluates the script asks the
// leader to defer all other writes of these keys (`safety.md`, rule 30).
//
// A key lock changes no state, so it has no command type of its own. The request travels as a transaction
// without operations, under a token that no client can have. The leader logs `noOpForAcceptedKeyLock` instead.
// An old log may have the request itself, which every member refuses.

import { type Command, keyOrPrefixOf } from './commands.ts'
import type { EvaluateCommand } from './scripts.ts'

/** The keys that the leader locks for a script, and for how long. */
export type KeyLockScope = Pick<EvaluateCommand, 'token' | 'store' | 'keys' | 'holdMs' | 'isExclusive'>

export type KeyLockRequest =
  /**
   * Requests a key lock. The leader logs the request after all earlier writes of its keys, so the script sees
   * these writes.
   */
  | (KeyLockScope & { readonly type: 'hold'; readonly id: string })
  /**
   * Releases a key lock. `count` is the number of commands that the node sent just before this request. The
   * leader logs these commands first, and then the writes that the lock has deferred.
   */
  | { readonly type: 'release'; readonly id: string; readonly store: string; readonly count: number }

/**
 * The leader locks at most this many keys for one script, because each key costs time on the leader's main
 * thread. If a script has more keys, the keys that made its earlier attempts conflict are locked first.
 */
export const maxLockedKeys = 128

/**
 * The value of the `token` field in a key lock request. Real commands have a token's hash there, which is
 * longer, so this value never matches a real token.
 */
const keyLockTokenMarker = 'hold'

/**
 * The command that the leader logs for an accepted key lock. It changes nothing, and has the outcome `done`
 * in every version.
 */
export const noOpForAcceptedKeyLock: Command = { type: 'expire', records: [], tokens: [] }

export function keyLockCommand(request: KeyLockRequest): Command {
  const { store } = request
  const keys = request.type === 'hold' ? request.keys : []
  const value = Buffer.from(JSON.stringify({ ...request, keys: undefined }))
  return {
    type: 'transaction',
    token: keyLockTokenMarker,
    if: [
      { type: 'value', store, key: Buffer.from(keyLockTokenMarker), value },
      ...keys.map((key) => ({ type: 'exists', store, key, exists: true }) as const),
    ],
    // biome-ignore lint/suspicious/noThenProperty: the log's name for it; a command is never awaited.
    then: [],
    else: [],
  }
}

/** Extracts the key lock request from a command. Returns undefined for any other command. */
export function keyLockRequestOf(command: Command): KeyLockRequest | undefined {
  if (command.type !== 'transaction' || command.token !== keyLockTokenMarker) return undefined
  const [header, ...keyConditions] = command.if
  if (header?.type !== 'value') return undefined
  return { ...JSON.parse(Buffer.from(header.value).toString()), keys: keyConditions.map(keyOrPrefixOf) }
}

/**
 * Tests cheaply, without decoding, whether an encoded command can be a key lock request. False positives are
 * possible. The fourth byte of a command is the MessagePack type byte of its token, which includes the
 * token's length.
 */
export function mayBeKeyLock(bytes: Uint8Array): boolean {
  return bytes[3] === 0xa0 + keyLockTokenMarker.length
}

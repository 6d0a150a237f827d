// The ways in which a state machine can fail, and what the node must do about each.

import { messageOf, TrivetError } from '../../protocol/errors.ts'
import { StateCorruptError } from '../rows/record.ts'

/**
 * LevelDB could not write or read. After one failed write, a LevelDB handle may accept further writes and
 * lose them, even synced writes. So the handle must not be written to again.
 */
export class StateDiskError extends Error {
  override readonly name = 'StateDiskError'
}

/**
 * The failure that stopped a state machine. It serves no reads and accepts no writes any more. The Raft log
 * and the vote are intact in every case, so the node keeps voting and acknowledging entries, unless it must
 * stop.
 */
export type StateFailure =
  /**
   * A read found corrupt or missing rows or batches. If a second read confirms that, the state must be
   * replaced from a snapshot or from the log.
   */
  | { readonly type: 'corrupt'; readonly error: StateCorruptError }
  /**
   * A disk read or write failed. The state on disk is still intact up to its last synced batch. To recover,
   * close the state, free some space if the disk is full, reopen the same directory, and replay the log. If
   * the same read then fails again, the sector is lost, and the caller must treat the state as corrupt.
   */
  | { readonly type: 'disk'; readonly error: StateDiskError }
  /** This version does not know a command or a row, or an invariant is broken. The node must stop. */
  | { readonly type: 'broken'; readonly error: Error }

/** Classifies an error of a running state machine, or an error from opening one. */
export function failureOf(error: Error): StateFailure {
  if (error instanceof StateCorruptError) return { type: 'corrupt', error }
  if (error instanceof StateDiskError) return { type: 'disk', error }
  return { type: 'broken', error }
}

/**
 * Converts an error from reading or writing LevelDB into `StateCorruptError` or `StateDiskError`. If a read
 * fails with an error that is not LevelDB's, that error is returned unchanged.
 */
export function classifyLevelError(error: unknown, verb: 'read' | 'written'): Error {
  if (error instanceof StateCorruptError || error instanceof StateDiskError) return error
  if (isCorruption(error)) {
    return new StateCorruptError(`The state on this disk is corrupt: ${causeMessage(error)}.`, {
      cause: error,
    })
  }
  if (verb === 'read' && !isIoError(error)) {
    return error instanceof Error ? error : new Error(String(error))
  }
  return new StateDiskError(
    `The state on this disk can no longer be ${verb}: ${causeMessage(error)}. Nothing acknowledged is lost.`,
    { cause: error },
  )
}

/**
 * Whether a LevelDB error means corruption. That includes the I/O error "Invalid argument", which LevelDB
 * reports when it reads beyond the end of a truncated file. A real disk error never has that text.
 */
export function isCorruption(error: unknown): boolean {
  if (hasCode(error, 'LEVEL_CORRUPTION')) return true
  return isIoError(error) && /: Invalid argument$/.test(causeMessage(error))
}

/**
 * Whether LevelDB reports an I/O error. `getSync` gives this error no code, so the message is checked too.
 */
function isIoError(error: unknown): boolean {
  return hasCode(error, 'LEVEL_IO_ERROR') || causeMessage(error).startsWith('IO error: ')
}

/** The error for a read that found no free file descriptor. The state stays usable. */
export function outOfDescriptorsError(): TrivetError {
  return new TrivetError(
    'overloaded',
    'This node has reached its limit of open files. Try again, or raise the limit (ulimit -n).',
  )
}

export function hasCode(error: unknown, code: string): boolean {
  if (!(error instanceof Error)) return false
  return ('code' in error && error.code === code) || hasCode(error.cause, code)
}

/** Returns the message of the error's cause, which has LevelDB's own text, or else the error's message. */
export function causeMessage(error: unknown): string {
  const cause = error instanceof Error && error.cause instanceof Error ? error.cause : error
  return messageOf(cause)
}

// Restores a backup. Its rows go into stores that nobody can open yet. At the end everything becomes visible at once, or nothing ever does.

import assert from 'node:assert/strict'
import { type BackupRow, decodeRows } from '../../protocol/backup.ts'
import type { ErrorCode } from '../../protocol/errors.ts'
import { TrivetError } from '../../protocol/errors.ts'
import type { Row } from '../engine/overlay.ts'
import { lastExpiry, maxKeyBytes } from '../model/bounds.ts'
import { supports } from '../model/features.ts'
import type { Limits } from '../model/limits.ts'
import { isHolder, isName, isTitle } from '../model/names.ts'
import { appOf } from '../model/namespaces.ts'
import { isContentType } from '../model/operations.ts'
import { maxRevision } from '../model/revisions.ts'
import { pickSettings } from '../model/settings.ts'
import type { Outcome, RestoreCommand, RestoreStep, Token } from '../model/types.ts'
import { rowName } from '../rows/record.ts'
import {
  decodeRestore,
  decodeRestoreHeader,
  encodeRestore,
  encodeRestoreHeader,
  type RestoreRow,
  recordKey,
  restoreHeaderKey,
  restoreKey,
} from '../rows/rows.ts'
import { BackupDigest, type BackupHeader, decodeHeader, locationOfRow } from '../snapshots/backup-format.ts'
import type { OpenStore, StoreTable } from '../tables/stores.ts'
import type { TokenTable } from '../tables/tokens.ts'
import type { RecordChanges } from './changes.ts'
import { addTokens } from './restored-tokens.ts'

/** A restore is given up if no step comes for this long, in milliseconds of log time. */
export const restoreTimeoutMs = 2 * 60 * 1000

/** The state on which a restore depends, and which it changes. */
export type RestoreState = {
  readonly token: Token | undefined
  readonly stores: StoreTable
  readonly tokens: TokenTable
  readonly changes: RecordChanges
  readonly limits: Limits
  /** The version whose rules are in force. */
  readonly commandVersion: number
  /** The largest value that the cluster takes, in bytes. */
  readonly valueBytes: number
  /** The revision of the state. */
  readonly revision: number
  /** The log time of the entry, in milliseconds since the epoch. */
  readonly time: number
}

type RefusedOutcome = Extract<Outcome, { type: 'refused' }>

type Underway = {
  readonly row: RestoreRow
  readonly header: BackupHeader
  readonly stores: readonly OpenStore[]
}

/** The restore under way, if there is one. There is at most one. */
export class Restore {
  #underway: Underway | undefined
  #rows: Row[] = []

  /** Loads the restore from its rows in LevelDB. */
  static load(rows: readonly Row[], stores: StoreTable): Restore {
    const restore = new Restore()
    const [progress, header] = rows
    if (progress?.value === undefined || header?.value === undefined) return restore
    const row = decodeRestore(progress.value)
    restore.#underway = {
      row,
      header: decodeHeader(decodeRestoreHeader(header.value)),
      stores: row.stores.map((number) => {
        const store = stores.numbered(number)
        assert(store !== undefined, 'The stores of a restore are there')
        return store
      }),
    }
    return restore
  }

  /**
   * The time at which the restore is given up unless another step comes, in milliseconds since the epoch. Undefined if there is no restore.
   */
  get expiresAt(): number | undefined {
    const { row } = this.#underway ?? {}
    return row === undefined ? undefined : row.heardAt + restoreTimeoutMs
  }

  /** Called for every entry with its log time. Gives up a restore that has waited too long for its next step. */
  begin(time: number, stores: StoreTable): void {
    if (this.expiresAt !== undefined && time >= this.expiresAt) this.#abandon(stores)
  }

  /** Carries out a command, or refuses it and changes nothing. */
  execute({ restore, step }: RestoreCommand, state: RestoreState): Outcome {
    if (state.token === undefined) return refused('unauthenticated')
    if (state.token.principal.type !== 'admin') return refused('access-denied')
    if (step.type === 'begin') return this.#begin(restore, step.header, state)
    const underway = this.#underway
    if (underway?.row.id !== restore) {
      // This restore does not exist any more, so there is nothing to drop.
      return step.type === 'drop' ? { type: 'done' } : refused('change-in-progress')
    }
    switch (step.type) {
      case 'rows':
        return this.#take(underway, step, state)
      case 'link':
        return this.#link(underway, step, state)
      case 'drop':
        this.#abandon(state.stores)
        return { type: 'done' }
      default:
        throw new assert.AssertionError({ message: `No meaning for step ${step satisfies never}` })
    }
  }

  /** The rows that have changed since the last call, for one batch. */
  takeRows(): readonly Row[] {
    const rows = this.#rows
    this.#rows = []
    return rows
  }

  #begin(id: string, bytes: Uint8Array, state: RestoreState): Outcome {
    const { stores, tokens, valueBytes, time, limits } = state
    if (this.#underway?.row.id === id) return { type: 'done' }
    if (this.#underway !== undefined) return refused('change-in-progress')
    if (!isEmpty(stores)) return refused('condition-failed')
    const header = soundHeader(bytes)
    if (header === undefined) return refused('invalid-request')
    const maxTokens = supports(state.commandVersion, 'identities') ? limits.clusterTokens : limits.tokens
    const bounds = { named: limits.stores, apps: limits.apps, tokens: Math.max(0, maxTokens - tokens.size) }
    const apps = header.stores.filter(({ name }) => appOf(name) !== undefined).length
    if (header.stores.length - apps > bounds.named) return tooMany(bounds.named, 'stores')
    if (apps > bounds.apps) return tooMany(bounds.apps, 'apps')
    if (header.tokens.length > bounds.tokens) return tooMany(bounds.tokens, 'tokens')
    const opened = header.stores.map(({ name, ttl, maxValueBytes, ...extended }) =>
      stores.createHidden({
        name,
        ...(supports(state.commandVersion, 'storeSettings') ? pickSettings(extended) : {}),
        ...(ttl === undefined ? {} : { ttl }),
        ...(maxValueBytes === undefined ? {} : { maxValueBytes: Math.min(maxValueBytes, valueBytes) }),
      }),
    )
    const row: RestoreRow = {
      id,
      next: 1,
      rows: 0,
      digest: BackupDigest.begin(bytes).hex,
      last: undefined,
      stores: opened.map(({ number }) => number),
      heardAt: time,
    }
    this.#underway = { row, header, stores: opened }
    this.#rows.push(encodeRestoreHeader(bytes), encodeRestore(row))
    return { type: 'done' }
  }

  #take(
    { row, header, stores }: Underway,
    { number, rows, hasEmptyKey }: Extract<RestoreStep, { type: 'rows' }>,
    { changes, valueBytes, revision, time }: RestoreState,
  ): Outcome {
    if (number < row.next) return { type: 'done' }
    if (number > row.next) return refused('invalid-request')
    const digest = new BackupDigest(row.digest)
    const taken = soundRows(rows, { after: row.last, header, valueBytes, hasEmptyKey })
    if (taken === undefined) return refused('invalid-request')
    for (const { row: one, bytes } of taken) digest.add(locationOfRow(one), bytes)
    changes.execute(
      taken.flatMap(({ row: { store: at, key, ...after } }) => {
        const store = stores[at]
        if (store === undefined) return []
        const rowKey = recordKey(store.number, key)
        return [{ store, location: { key: rowKey, name: rowName(rowKey) }, before: undefined, after }]
      }),
      { revision, time, expiryCutoff: 0, rows: new Map() },
    )
    const last = taken.at(-1)?.row
    this.#keep({
      ...row,
      next: number + 1,
      rows: row.rows + taken.length,
      digest: digest.hex,
      last: last === undefined ? row.last : locationOfRow(last).toString('hex'),
      heardAt: time,
    })
    return { type: 'done' }
  }

  #link(
    { row, header, stores: opened }: Underway,
    { rows, digest, keepsBackupTokens }: Extract<RestoreStep, { type: 'link' }>,
    { stores, tokens, revision, commandVersion }: RestoreState,
  ): Outcome {
    const refusal = !isEmpty(stores)
      ? refused('condition-failed')
      : row.rows !== rows || row.digest !== digest || header.revision >= maxRevision
        ? refused('invalid-request')
        : undefined
    if (refusal !== undefined) {
      this.#abandon(stores)
      return refusal
    }
    for (const store of opened) {
      stores.show(store)
      if (supports(commandVersion, 'lockAllowance')) stores.noteExcess(store)
    }
    // The node that took the backup has raised the revision in the header (`revisionAfterLoss`).
    const restoredAt = Math.max(revision + 1, header.revision)
    const restored = keepsBackupTokens ? header.tokens : header.tokens.map(withoutBackupRight)
    addTokens(restored, tokens, supports(commandVersion, 'identities') ? restoredAt : undefined)
    this.#forget()
    return { type: 'restored', revision: restoredAt }
  }

  /** The records of its stores are removed like those of any dropped store. */
  #abandon(stores: StoreTable): void {
    for (const store of this.#underway?.stores ?? []) stores.abandon(store)
    this.#forget()
  }

  #keep(row: RestoreRow): void {
    assert(this.#underway !== undefined, 'Only a restore under way goes on')
    this.#underway = { ...this.#underway, row }
    this.#rows.push(encodeRestore(row))
  }

  #forget(): void {
    this.#underway = undefined
    this.#rows.push({ key: restoreKey, value: undefined }, { key: restoreHeaderKey, value: undefined })
  }
}

function withoutBackupRight(token: Token): Token {
  if (token.principal.type !== 'component') return token
  const { backup: _, ...principal } = token.principal
  return { ...token, principal }
}

function refused(code: ErrorCode): RefusedOutcome {
  return { type: 'refused', code }
}

function tooMany(limit: number, field: 'stores' | 'apps' | 'tokens'): RefusedOutcome {
  return { type: 'refused', code: 'overloaded', limit, field }
}

/** Whether the cluster has no keys at all. */
function isEmpty(stores: StoreTable): boolean {
  return [...stores.statuses(), ...stores.apps()].every(({ keys }) => keys === 0)
}

/** Decodes a header. Undefined if the bytes are no header, or if no cluster can have written it. */
function soundHeader(bytes: Uint8Array): BackupHeader | undefined {
  try {
    const header = decodeHeader(bytes)
    const { stores, tokens } = header
    const distinct =
      new Set(stores.map(({ name }) => name)).size === stores.length &&
      new Set(tokens.map(({ hash }) => hash)).size === tokens.length
    const named = stores.every(({ name }) => isName(name) || isHolder(appOf(name) ?? ''))
    const sound = distinct && named && stores.some(({ name }) => name === 'default')
    return sound && tokens.every(({ name }) => isTitle(name)) ? header : undefined
  } catch (error) {
    if (error instanceof TrivetError) return undefined
    throw error
  }
}

/** Decodes rows. Undefined if the bytes are no rows, or if these rows cannot follow the previous ones. */
function soundRows(
  bytes: Uint8Array,
  { after, ...bounds }: { readonly after: string | undefined } & RowBounds,
): readonly { readonly row: BackupRow; readonly bytes: Uint8Array }[] | undefined {
  try {
    const rows = [...decodeRows(bytes)]
    let before: Uint8Array | undefined = after === undefined ? undefined : Buffer.from(after, 'hex')
    for (const { row } of rows) {
      const location = locationOfRow(row)
      if (before !== undefined && Buffer.compare(before, location) >= 0) return undefined
      if (!isSound(row, bounds)) return undefined
      before = location
    }
    return rows
  } catch (error) {
    if (error instanceof TrivetError) return undefined
    throw error
  }
}

type RowBounds = {
  readonly header: BackupHeader
  readonly valueBytes: number
  readonly hasEmptyKey: true | undefined
}

function isSound(row: BackupRow, { header, valueBytes, hasEmptyKey }: RowBounds): boolean {
  const { store, key, value, contentType, revision, createdRevision, expires = 1 } = row
  return (
    store < header.stores.length &&
    (key.length > 0 || hasEmptyKey === true) &&
    // A key in the store of an app also has the prefix of its user or bot.
    key.length <= maxKeyBytes + 256 &&
    value.length <= valueBytes &&
    isContentType(contentType) &&
    revision > 0 &&
    revision <= header.revision &&
    createdRevision > 0 &&
    createdRevision <= revision &&
    expires <= lastExpiry
  )
}

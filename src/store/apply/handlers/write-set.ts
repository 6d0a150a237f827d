// Decides the write set of a script. The writes take effect only if every key that the script has read is
// unchanged (`safety.md`, rule 30).

import assert from 'node:assert/strict'
import { sameBytes } from '../../../runtime/bytes.ts'
import type { RowLocation } from '../../engine/overlay.ts'
import { permits } from '../../model/grants.ts'
import type { Namespace } from '../../model/namespaces.ts'
import { namespaceOf } from '../../model/namespaces.ts'
import { type NewRecord, operations } from '../../model/operations.ts'
import type { Outcome } from '../../model/outcomes.ts'
import {
  countOfType,
  type Expectation,
  fingerprintOf,
  ListingDigest,
  type WriteSetCommand,
} from '../../model/scripts.ts'
import type { Principal } from '../../model/tokens.ts'
import { encodeRecord, RecordView, type StoredRecord } from '../../rows/record.ts'
import { keyOfRecord } from '../../rows/row-keys.ts'
import type { OpenStore } from '../../tables/stores.ts'
import type { Mutation, RevisionChanges } from '../changes.ts'
import { type DecisionGenerator, type HandlerContext, refused } from '../commit.ts'
import { fetchedRecordByRowName } from '../fetch.ts'
import type { FetchedRange } from '../range-scan.ts'
import type { PreviousRecord } from '../stored-values.ts'
import { undefinedIfExpired } from './key-checks.ts'
import { refuseIfOverQuota } from './quotas.ts'

/**
 * `keyLocations` has the row location of each key that the write set names: first the expected keys, then the
 * written keys.
 */
type WriteSetContext = HandlerContext & { readonly keyLocations: readonly RowLocation[] }

/**
 * The lease of each key whose value the script has read, by row name. A write normally detaches a key from
 * its lease. But if the script has read the value first, the write is an edit of that value, such as
 * `APPEND`, so the key keeps its lease.
 */
type LeaseIdByRowName = Map<string, string>

/**
 * While a write set is decided, the work yields to the event loop after this many keys. It also yields after
 * comparing a value above `largeBytes`, because hashing the value takes time.
 */
const yieldThresholds = { keys: 128, largeBytes: 1024 } as const

const emptyPrefix = new Uint8Array()

/**
 * Decides a write set in steps, without changing anything yet. The outcome's reply is a view of the command's
 * bytes.
 */
export function* decideWriteSet(
  command: WriteSetCommand,
  { state, step, fetchedRows, token }: HandlerContext,
): DecisionGenerator {
  const { principal } = token
  const mayWriteAll = permits(principal, { store: command.store, access: 'read-write', within: emptyPrefix })
  if (!mayWriteAll && !(yield* mayAccessAllKeys(command, principal))) return refused('access-denied')
  const store = state.stores.byNamespace(namespaceOf(principal, command.store))
  if (store === undefined) return refused('no-such-store')
  const context = {
    state,
    step,
    fetchedRows,
    token,
    keyLocations: step.writeSetLocations ?? fetchedRows.explicitKeyLocations,
  }
  const keptLeases: LeaseIdByRowName | undefined = state.leases.totalUsage.keys === 0 ? undefined : new Map()
  const conflict = yield* findConflict(command, context, keptLeases)
  return conflict === undefined
    ? yield* decideWrites(command, context, store, keptLeases)
    : { outcome: conflict }
}

/**
 * Checks that the keys which the script has read are unchanged. Returns a conflict for the first expectation
 * that fails, or undefined if all are met. It also fills `keptLeases`.
 */
function* findConflict(
  command: WriteSetCommand,
  { token: { principal }, state: readContext, fetchedRows, keyLocations }: WriteSetContext,
  keptLeases: LeaseIdByRowName | undefined,
): Generator<void, Outcome | undefined> {
  const listedRanges = fetchedRows.ranges.values()
  let rowIndex = 0
  for (const expectation of command.expected) {
    if (expectation.type === 'listing') {
      const digest = yield* listingDigestOf(listedRanges.next().value, namespaceOf(principal, command.store))
      if (!sameBytes(digest, expectation.digest)) return { type: 'conflict' }
      continue
    }
    const { name } = locationAt(keyLocations, rowIndex++)
    const currentRecord = undefinedIfExpired(fetchedRecordByRowName(fetchedRows, name), readContext)
    if (!isMet(expectation, currentRecord)) return { type: 'conflict', key: Buffer.from(expectation.key) }
    const lease = keptLeases && expectation.type !== 'exists' ? readContext.leases.leaseOf(name) : undefined
    if (lease !== undefined) keptLeases?.set(name, lease)
    if (
      rowIndex % yieldThresholds.keys === 0 ||
      (expectation.type === 'content' && expectation.size > yieldThresholds.largeBytes)
    )
      yield
  }
  return undefined
}

function* decideWrites(
  command: WriteSetCommand,
  context: WriteSetContext,
  store: OpenStore,
  keptLeases: LeaseIdByRowName | undefined,
): DecisionGenerator {
  const { state: readContext, fetchedRows, keyLocations } = context
  const limits = { store: store.definition, clusterMaxValueBytes: readContext.clusterMaxValueBytes }
  let rowIndex = command.expected.length - countOfType(command.expected, 'listing')
  /** The last write of each key in the earlier steps, by row name. */
  const lastWriteByRowName = command.steps.length > 1 ? new Map<string, Mutation>() : undefined
  const changesPerRevision: RevisionChanges[] = []
  let { revision } = readContext
  for (const step of command.steps) {
    revision += 1
    const stepMutations: Mutation[] = []
    const mutationsByRowName = new Map<string, Mutation>()
    for (const write of step) {
      const location = locationAt(keyLocations, rowIndex++)
      if (mutationsByRowName.has(location.name)) return refused('invalid-request')
      const previousWrite = lastWriteByRowName?.get(location.name)
      const before =
        previousWrite === undefined
          ? fetchedRecordByRowName(fetchedRows, location.name)
          : toPreviousRecord(location, previousWrite.after)
      let after: NewRecord | undefined
      if (write.type === 'set') {
        const { type, key, value, contentType, expires } = write
        const refusal = operations.set.validate?.(
          { type, store: command.store, key, value, contentType },
          limits,
        )
        if (refusal !== undefined) return { outcome: refusal }
        after = {
          value,
          contentType,
          revision,
          createdRevision: undefinedIfExpired(before, readContext)?.createdRevision ?? revision,
          expires,
          lease: expires === undefined ? keptLeases?.get(location.name) : undefined,
        }
      }
      if (after?.lease === undefined) keptLeases?.delete(location.name)
      const mutation = { store, location, before, after }
      mutationsByRowName.set(location.name, mutation)
      lastWriteByRowName?.set(location.name, mutation)
      if ((before ?? after) !== undefined) stepMutations.push(mutation)
      if (rowIndex % yieldThresholds.keys === 0 || previousWrite !== undefined) yield
    }
    changesPerRevision.push({ mutations: stepMutations, mutationsByRowName })
  }
  const allMutations =
    changesPerRevision.length > 1
      ? changesPerRevision.flatMap(({ mutations }) => mutations)
      : (changesPerRevision[0]?.mutations ?? [])
  const quotaRefusal = refuseIfOverQuota(allMutations, context)
  if (quotaRefusal !== undefined) return { outcome: quotaRefusal }
  const outcome = {
    type: 'committed',
    revision: changesPerRevision.length > 0 ? revision : 0,
    reply: command.reply,
  } as const
  return changesPerRevision.length === 0
    ? { outcome }
    : { outcome, revision: readContext.revision + 1, changesPerRevision }
}

function locationAt(keyLocations: readonly RowLocation[], at: number): RowLocation {
  return keyLocations[at] ?? assert.fail('Every key of a write set must have a location')
}

function* mayAccessAllKeys(
  { store, expected, steps }: WriteSetCommand,
  principal: Principal,
): Generator<void, boolean> {
  if (!permits(principal, { store, access: 'read' })) return false
  let checkedKeyCount = 0
  for (const [at, parts] of [expected, ...steps].entries()) {
    const access = at === 0 ? 'read' : 'read-write'
    for (const { key } of parts) {
      if (!permits(principal, { store, access, within: key })) return false
      if (++checkedKeyCount % yieldThresholds.keys === 0) yield
    }
  }
  return true
}

function isMet(
  expected: Exclude<Expectation, { type: 'listing' }>,
  currentRecord: PreviousRecord | undefined,
): boolean {
  if (expected.type === 'exists') return (currentRecord !== undefined) === expected.exists
  if (currentRecord === undefined || currentRecord.expires !== expected.expires) return false
  if (expected.type === 'revision') return currentRecord.revision === expected.revision
  if (currentRecord.size !== expected.size || currentRecord.contentType !== expected.contentType) return false
  const { value } = currentRecord
  return sameBytes(value && fingerprintOf(value), expected.fingerprint)
}

/** Computes the digest of the keys in a listing. Returns undefined if the range has too many keys. */
function* listingDigestOf(
  range: FetchedRange | undefined,
  namespace: Namespace,
): Generator<void, Uint8Array | undefined> {
  if (range?.isComplete !== true) return undefined
  const prefixLength = typeof namespace === 'string' ? 0 : namespace.prefix.length
  const digest = new ListingDigest()
  for (const name of range.rowNames) {
    digest.add(keyOfRecord(Buffer.from(name, 'latin1')).subarray(prefixLength))
    yield
  }
  return digest.finish()
}

function toPreviousRecord(
  { key }: RowLocation,
  record: StoredRecord | undefined,
): PreviousRecord | undefined {
  return record && new RecordView(encodeRecord(key, record))
}

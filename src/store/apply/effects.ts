// Decides the effects of a program: they count only if every key is still as the program saw it (`safety.md`, rule 30).

import { sameBytes } from '../../runtime/bytes.ts'
import type { RowLocation } from '../engine/overlay.ts'
import { isExpired } from '../model/expiry.ts'
import { permits } from '../model/grants.ts'
import { namespaceOf } from '../model/namespaces.ts'
import { type NewRecord, operations } from '../model/operations.ts'
import { type EffectsCommand, type Expectation, fingerprintOf, ListingDigest } from '../model/programs.ts'
import type { Namespace, Outcome, Principal } from '../model/types.ts'
import { encodeRecord, RecordView, type StoredRecord } from '../rows/record.ts'
import { keyOfRecord } from '../rows/rows.ts'
import type { Mutation, PreviousRecord } from './changes.ts'
import { type FetchedRows, recordIn } from './fetch.ts'
import { refuseGrowth } from './quotas.ts'
import type { RangeKeys } from './removal.ts'
import { keyIn, type ReadContext, rowLocation } from './steps.ts'

type EffectsContext = {
  readonly principal: Principal
  readonly known: ReadContext
  readonly found: FetchedRows
  /** The latest revision of the state. */
  readonly revision: number
}

/** `steps` has the changes of each following revision. */
type EffectsDecision = { readonly outcome: Outcome; readonly steps: readonly (readonly Mutation[])[] }

/** Works in pieces, and changes nothing yet. The reply of the outcome is a view of the command's bytes. */
export function* decideEffects(
  command: EffectsCommand,
  context: EffectsContext,
): Generator<void, EffectsDecision> {
  const { principal, known, found } = context
  if (!isGranted(command, principal)) return unchanged({ type: 'refused', code: 'access-denied' })
  const namespace = namespaceOf(principal, command.store)
  const store = known.stores.at(namespace)
  if (store === undefined) return unchanged({ type: 'refused', code: 'no-such-store' })
  const locate = (key: Uint8Array) => rowLocation(store.number, keyIn(namespace, key))
  const live = (record: PreviousRecord | undefined) =>
    record === undefined || isExpired(record, known.expiryCutoff) ? undefined : record

  for (const expected of command.expected) {
    if (expected.type === 'listing') {
      const digest = yield* digestOf(found.removals.get(expected), namespace)
      if (!sameBytes(digest, expected.digest)) return unchanged({ type: 'conflict' })
    } else if (!holds(expected, live(recordIn(found, locate(expected.key).name)))) {
      return unchanged({ type: 'conflict', key: Buffer.from(expected.key) })
    }
    yield
  }

  const limits = { store: store.definition, valueBytes: known.valueBytes }
  const written = new Map<string, NewRecord | undefined>()
  const leased = leasesOfRead(command, locate, known)
  const steps: Mutation[][] = []
  let { revision } = context
  for (const step of command.steps) {
    revision += 1
    const mutations = new Map<string, Mutation>()
    for (const effect of step) {
      const location = locate(effect.key)
      if (mutations.has(location.name)) return unchanged({ type: 'refused', code: 'invalid-request' })
      const before = written.has(location.name)
        ? asPrevious(location, written.get(location.name))
        : recordIn(found, location.name)
      let after: NewRecord | undefined
      if (effect.type === 'set') {
        const { type, key, value, contentType, expires } = effect
        const refusal = operations.set.validate?.(
          { type, store: command.store, key, value, contentType },
          limits,
        )
        if (refusal !== undefined) return unchanged(refusal)
        after = {
          value,
          contentType,
          revision,
          createdRevision: live(before)?.createdRevision ?? revision,
          expires,
          lease: expires === undefined ? leased?.get(location.name) : undefined,
        }
      }
      if (after?.lease === undefined) leased?.delete(location.name)
      written.set(location.name, after)
      mutations.set(location.name, { store, location, before, after })
      yield
    }
    steps.push([...mutations.values()].filter(({ before, after }) => (before ?? after) !== undefined))
  }
  const exceeded = refuseGrowth(steps.length > 1 ? steps.flat() : (steps[0] ?? []), known)
  if (exceeded !== undefined) return unchanged(exceeded)
  return {
    outcome: { type: 'committed', revision: steps.length > 0 ? revision : 0, reply: command.reply },
    steps,
  }
}

/** The leases of the keys whose content the program has read, by row name. It modifies those keys, so they keep their leases. */
function leasesOfRead(
  { expected }: EffectsCommand,
  locate: (key: Uint8Array) => RowLocation,
  { leases }: ReadContext,
): Map<string, string | undefined> | undefined {
  if (leases.total.keys === 0) return undefined
  const read = expected.filter(({ type }) => type === 'revision' || type === 'content')
  return new Map(read.map(({ key }) => locate(key)).map(({ name }) => [name, leases.leaseOf(name)]))
}

function unchanged(outcome: Outcome): EffectsDecision {
  return { outcome, steps: [] }
}

function isGranted({ store, expected, steps }: EffectsCommand, principal: Principal): boolean {
  return (
    permits(principal, { store, access: 'read' }) &&
    expected.every(({ key }) => permits(principal, { store, access: 'read', within: key })) &&
    steps.every((step) =>
      step.every(({ key }) => permits(principal, { store, access: 'read-write', within: key })),
    )
  )
}

function holds(
  expected: Exclude<Expectation, { type: 'listing' }>,
  present: PreviousRecord | undefined,
): boolean {
  if (expected.type === 'exists') return (present !== undefined) === expected.exists
  if (present === undefined || present.expires !== expected.expires) return false
  if (expected.type === 'revision') return present.revision === expected.revision
  if (present.size !== expected.size || present.contentType !== expected.contentType) return false
  const { value } = present
  return sameBytes(value && fingerprintOf(value), expected.fingerprint)
}

/** Undefined if the range has too many keys. */
function* digestOf(
  range: RangeKeys | undefined,
  namespace: Namespace,
): Generator<void, Uint8Array | undefined> {
  if (range?.whole !== true) return undefined
  const hidden = typeof namespace === 'string' ? 0 : namespace.prefix.length
  const digest = new ListingDigest()
  for (const key of range.keys) {
    digest.add(keyOfRecord(key).subarray(hidden))
    yield
  }
  return digest.finish()
}

function asPrevious({ key }: RowLocation, record: StoredRecord | undefined): PreviousRecord | undefined {
  return record && new RecordView(encodeRecord(key, record))
}

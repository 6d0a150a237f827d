// Applies the write set of a script in the reference model.

import type { Outcome } from '../../../src/store/model/outcomes.ts'
import {
  type Expectation,
  fingerprintOf,
  ListingDigest,
  type WriteSetCommand,
} from '../../../src/store/model/scripts.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import type { Token } from '../../../src/store/model/tokens.ts'
import { mayAccess } from './access.ts'
import { applyOperation, enforceQuotas, keysIn } from './keys.ts'
import { copyRecords, findStore, liveRecord, type ModelStore, recordChanges, text } from './records.ts'
import type { Model } from './state.ts'

export function applyWriteSet(
  model: Model,
  { store: name, reply, ...command }: WriteSetCommand,
  token: Token,
): Outcome {
  const expected = [...command.expected]
  const steps = command.steps.map((step) => [...step])
  model.writtenByCommand.clear()
  const { principal } = token
  const mayOpenStore =
    principal.type === 'component'
      ? principal.grants.some(({ store }) => store === name)
      : mayAccess(principal, name, 'read', '')
  const mayRead = expected.every(({ key }) => mayAccess(principal, name, 'read', text(key)))
  const mayWrite = steps.flat().every(({ key }) => mayAccess(principal, name, 'read-write', text(key)))
  if (!mayOpenStore || !mayRead || !mayWrite) return { type: 'refused', code: 'access-denied' }
  const found = findStore(model, token, name)
  if (found === undefined) return { type: 'refused', code: 'no-such-store' }
  const { store, within } = found
  let listable = model.limits.listedKeys
  const failed = expected.find((one) => {
    const listed = one.type === 'listing' ? keysIn(found, { prefix: one.key }) : []
    if (listed.length > listable) return true
    listable -= listed.filter((key) => liveRecord(model, store, key)).length
    return !isAsExpected(model, one, store, within)
  })
  if (failed !== undefined)
    return failed.type === 'listing' ? { type: 'conflict' } : { type: 'conflict', key: failed.key }
  if (steps.some((step) => new Set(step.map(({ key }) => text(key))).size < step.length))
    return { type: 'refused', code: 'invalid-request' }
  const limit = store.definition.maxValueBytes ?? model.valueBytes
  if (steps.flat().some((one) => one.type === 'set' && one.value.length > limit))
    return { type: 'refused', code: 'value-too-large', limit }
  const read = expected
    .filter(({ type }) => type === 'revision' || type === 'content')
    .map(({ key }) => text(key))
  const keptLease = (key: string) => (read.includes(key) ? store.records.get(within + key)?.lease : undefined)
  // The writes are first applied to a copy for the quota check, because only the final sizes count.
  const original = copyRecords(model)
  const { records } = store
  store.records = new Map(records)
  for (const one of steps.flat()) {
    if (one.type === 'delete') store.records.delete(within + text(one.key))
    else
      store.records.set(within + text(one.key), {
        ...one,
        value: text(one.value),
        revision: 0,
        createdRevision: 0,
        lease: one.expires === undefined ? keptLease(text(one.key)) : undefined,
      })
  }
  const exceeded = enforceQuotas(model, token, original)
  store.records = records
  if (exceeded !== undefined) return exceeded
  const lasting = (key: string) => (keptLease(key) === undefined ? 'none' : 'keep')
  for (const step of steps) {
    const before = copyRecords(model)
    model.revision += 1
    for (const one of step) {
      if (one.type === 'delete') store.records.delete(within + text(one.key))
      else
        applyOperation(
          model,
          {
            ...one,
            store: name,
            ttl:
              one.expires === undefined
                ? lasting(text(one.key))
                : { until: asWallTime(one.expires + model.offset) },
          },
          token,
          model.revision,
        )
    }
    recordChanges(model, before)
    model.writtenByCommand.clear()
  }
  return { type: 'committed', revision: steps.length > 0 ? model.revision : 0, reply }
}

function isAsExpected(model: Model, expected: Expectation, store: ModelStore, within: string): boolean {
  const name = within + text(expected.key)
  if (expected.type === 'listing') {
    const digest = new ListingDigest()
    for (const key of [...store.records.keys()].sort())
      if (key.startsWith(name) && liveRecord(model, store, key))
        digest.add(Buffer.from(key.slice(within.length), 'latin1'))
    return digest.finish().equals(expected.digest)
  }
  const present = liveRecord(model, store, name)
  if (expected.type === 'exists') return expected.exists === (present !== undefined)
  if (present === undefined || present.expires !== expected.expires) return false
  if (expected.type === 'revision') return present.revision === expected.revision
  const fingerprint = fingerprintOf(Buffer.from(present.value, 'latin1'))
  return (
    present.value.length === expected.size &&
    text(fingerprint) === text(expected.fingerprint) &&
    present.contentType === expected.contentType
  )
}

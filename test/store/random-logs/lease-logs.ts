// Random logs in which leases and quotas meet every kind of write: two leases, four keys, and quotas that a few writes reach.

import * as fc from 'fast-check'
import type { Command, KeyWrite } from '../../../src/store/model/commands.ts'
import { bytes, tokens } from '../../support/state-fixtures.ts'
import {
  byToken,
  type ExpiryCheck,
  join,
  kind,
  movingOffsets,
  transaction,
  type Written,
  write,
  writeSet,
} from './logs.ts'

const admin = { token: tokens.admin.hash }
const first = '1'.repeat(32)
const second = '2'.repeat(32)
const lease = fc.constantFrom(first, first, second)
const store = fc.constantFrom('default', 'default', 'default', 'sessions')
const prefix = fc.constantFrom('', 'cart/').map(bytes)
const place = fc.record({ store, key: fc.constantFrom('a', 'b', 'cart/1', 'cart/2').map(bytes) })
const ttl = fc.oneof(fc.record({ lease }), fc.constantFrom('none' as const, 30))
const content = fc.record({
  value: fc.constantFrom('', '9', 'x'.repeat(12)).map(bytes),
  contentType: fc.constant('text/plain'),
})

const keyWrite: fc.Arbitrary<KeyWrite> = join(
  place,
  fc.oneof(
    join(join(kind('set'), content), fc.record({ ttl })),
    join(join(kind('set'), content), fc.record({ ttl: fc.oneof(ttl, fc.constant('keep' as const)) })),
    join(kind('increment'), fc.record({ delta: fc.constant(1n), ttl })),
    join(kind('touch'), fc.record({ ttl })),
    kind('delete'),
  ),
)

const operations = fc.array(
  fc.oneof(
    { weight: 5, arbitrary: keyWrite },
    { weight: 1, arbitrary: join(kind('get'), place) },
    { weight: 1, arbitrary: join(kind('deletePrefix'), fc.record({ store, prefix })) },
  ),
  { maxLength: 4 },
)

const update = join(
  kind('updateStore'),
  fc.record({
    name: store,
    changes: fc.record({ maxKeys: fc.constantFrom(null, 2, 3), maxBytes: fc.constantFrom(null, 15, 30) }),
  }),
)

const command: fc.Arbitrary<Command> = fc.oneof(
  { weight: 16, arbitrary: join(keyWrite, byToken).map((one) => ({ ...one, conditions: [] })) },
  {
    weight: 5,
    arbitrary: join(
      operations.map((all) => transaction([], all)),
      byToken,
    ),
  },
  {
    weight: 4,
    arbitrary: join(join(kind('grantLease'), fc.record({ lease, ttl: fc.constantFrom(30, 60) })), byToken),
  },
  { weight: 3, arbitrary: join(join(kind('renewLease'), fc.record({ lease })), byToken) },
  { weight: 1, arbitrary: join(join(kind('revokeLease'), fc.record({ lease })), byToken) },
  { weight: 2, arbitrary: join(join(kind('deleteRange'), fc.record({ store, prefix })), byToken) },
  { weight: 2, arbitrary: join(update, byToken) },
  { weight: 2, arbitrary: writeSet },
  {
    weight: 1,
    arbitrary: fc.constantFrom<Command>(
      { type: 'dropStore', name: 'sessions', ...admin },
      { type: 'collect', store: 2 },
    ),
  },
)

/** The reply that marks the scripts of `leasedAppend`. */
export const appendReply = bytes('appended')

/**
 * Leases a key, and appends to it by a script. Only this generator writes the expected value, so the script
 * succeeds on the leased key. A random expectation is almost never met.
 */
const leasedAppend = fc.tuple(place, lease).map(([{ store, key }, lease]): Command[] => {
  const value = bytes('L')
  const fields = { key, contentType: 'text/plain' }
  return [
    { type: 'set', ...admin, store, ...fields, value, ttl: { lease }, conditions: [] },
    {
      type: 'writeSet',
      ...admin,
      store,
      expected: [{ type: 'content', ...fields, size: value.length, fingerprint: value, expires: undefined }],
      steps: [[{ type: 'set', ...fields, value: bytes('L+'), expires: undefined }]],
      reply: appendReply,
    },
  ]
})

const entry = fc
  .tuple(fc.oneof(fc.constant([]), leasedAppend), fc.array(command, { maxLength: 8, size: 'max' }))
  .map(([append, others]) => [...append, ...others])

const opening: readonly Command[] = [
  { type: 'grantLease', lease: first, ttl: 60, ...admin },
  { type: 'updateStore', name: 'default', changes: { maxBytes: 30 }, ...admin },
]

/** Entries are 15 ms apart, so that some come exactly when a lease expires. */
function planOf(entries: readonly (readonly (Command | ExpiryCheck)[])[]) {
  return [opening, ...entries].map((list, at) => {
    const commands = list.map((one, n) => [10 * at + n + 1, one] as const)
    return {
      type: 'commands' as const,
      timeOffset: 15 * at,
      batches: [{ commands, peer: 'peer-1', incarnation: 1, acked: 0, understood: 7 }],
    }
  })
}

export const leaseLog: fc.Arbitrary<Written> = fc
  .array(entry, { minLength: 4, maxLength: 12, size: 'max' })
  .map((entries) => write(planOf(entries)))

const checkedKey = fc.constantFrom('a', 'b')
const writeOrCheck: fc.Arbitrary<Command | ExpiryCheck> = fc.oneof(
  join(keyWrite, fc.record({ key: checkedKey.map(bytes) })).map((one) => ({
    ...one,
    ...admin,
    conditions: [],
  })),
  join(
    kind('checkExpiry'),
    fc.record({ key: checkedKey, expires: fc.constantFrom(undefined, undefined, 'none', 'lease') }),
  ),
)

/** Logs in which conditions on a key's expiry meet touches, leases and steps of the wall time. */
export const expiryLog: fc.Arbitrary<Written> = fc
  .tuple(
    fc.array(fc.array(writeOrCheck, { minLength: 3, maxLength: 8 }), { minLength: 6, maxLength: 12 }),
    movingOffsets,
  )
  .map(([entries, offsets]) => write(planOf(entries), offsets))

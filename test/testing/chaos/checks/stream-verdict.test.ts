// The check of listings and watches must report each kind of wrong response, and no correct one.

import { expect, it } from 'vitest'
import {
  type Change,
  findStreamViolations,
  type Listing,
  type WatchRecord,
} from '../../../../src/testing/chaos/checks/stream-verdict.ts'
import { History } from '../../../../src/testing/linearizability/history.ts'
import type { Operation } from '../../../../src/testing/linearizability/key-value.ts'

const a1 = { type: 'set', key: 'a', revision: 1, value: 'x:50' } as const
const b2 = { type: 'set', key: 'b', revision: 2, value: 'y:50' } as const
const a3 = { type: 'set', key: 'a', revision: 3, value: 'z:50' } as const
const b4 = { type: 'delete', key: 'b', revision: 4 } as const
const refused = { type: 'set', key: 'c', revision: 5, value: 'r:50' } as const

/**
 * Checks a listing or watch against a history with the changes above, plus an optional call with an unknown
 * outcome.
 */
function errorsOf(given: {
  listing?: Partial<Listing>
  watch?: Partial<WatchRecord>
  unknown?: Operation
}): readonly string[] {
  const history = new History()
  const invoke = (operation: Operation) => history.invoke({ client: 'c', node: 'n1', operation })
  for (const set of [a1, b2, a3]) invoke(set).ok({ type: 'written', version: set.revision })
  invoke(b4).ok({ type: 'deleted', version: 4, existed: true })
  invoke(refused).fail('no-leader')
  if (given.unknown !== undefined) invoke(given.unknown).info('outcome-unknown')
  const all = { client: 'c', prefix: '' }
  return findStreamViolations(history.events, {
    listings: [{ ...all, minRevision: 3, revision: 3, items: [a3, b2], ...given.listing }],
    watches: [{ ...all, fromRevision: 1, toRevision: 4, changes: [b2, a3, b4], ...given.watch }],
    abandonedWrites: [],
  }).map(({ text }) => text)
}

it.each<Partial<Listing>>([
  {},
  { revision: 4, items: [a3] },
  { throughKey: 'a', items: [a3] },
  { afterKey: 'a', items: [b2] },
  { prefix: 'b', items: [b2] },
])("the chaos test's checker accepts a key listing that agrees with the recorded writes: %j", (listing) => {
  expect(errorsOf({ listing })).toEqual([])
})

it.each<[string, Partial<Listing>]>([
  ['is stale', { minRevision: 4 }],
  ['misses the set of b', { items: [a3] }],
  ['misses the set of a', { items: [a1, b2] }],
  ['misses the delete of b', { revision: 4 }],
  ['has the later set', { minRevision: 2, revision: 2 }],
  ['a is out of place', { items: [b2, a3] }],
  ['b is out of place', { prefix: 'a' }],
  ['others saw', { items: [{ ...a3, value: a1.value }, b2] }],
  ['(0 bytes)', { items: [{ type: 'set', key: 'a', revision: 3, size: 0 }, b2] }],
  ['was refused', { revision: 5, items: [a3, refused] }],
])(
  "the chaos test's checker reports a key listing that contradicts the recorded writes: %s",
  (text, listing) => {
    expect(errorsOf({ listing })).toEqual([expect.stringContaining(text)])
  },
)

it.each<[string, Change[]]>([
  ['misses the set of a', [b2, b4]],
  ['misses the delete of b', [b2, a3]],
  ['came twice', [b2, a3, a3, b4]],
  ['revision 2 is out of place', [a3, b2, b4]],
  ['revision 1 is out of place', [a1, b2, a3, b4]],
  ['r:50 at revision 5 was refused', [b2, a3, b4, refused]],
  ['delete of a at revision 5 was refused', [b2, a3, b4, { type: 'delete', key: 'a', revision: 5 }]],
])(
  "the chaos test's checker reports a watch that misses, repeats, reorders or invents a change: %s",
  (text, changes) => {
    expect(errorsOf({ watch: { changes } })).toEqual([expect.stringContaining(text)])
  },
)

it("the chaos test's checker accepts a key missing from a listing after a delete with an unknown outcome, unless a watch saw no delete", () => {
  const given = { listing: { revision: 5, items: [] }, unknown: { type: 'delete', key: 'a' } } as const
  expect(errorsOf(given)).toEqual([])
  expect(errorsOf({ ...given, watch: { toRevision: 5 } })).toEqual([
    expect.stringContaining('misses the set of a'),
  ])
})

// Tests which violations may count towards the ceiling of the runs beyond the guarantees.

import { expect, it } from 'vitest'
import { isShortfall, maxShortfalls } from './guarantees.ts'

const stuck = 'progress: the cluster serves, but the advice ends nowhere: the states differ'
const lostWrite = 'no acknowledged write is lost without a warning: ledger 1'
const falsePromise = 'a recovery that promises every acknowledged write keeps them all: n1 lacks ledger 1'
const crash = 'a node ends only for a reason: n1'

it.each([
  [undefined, []],
  ['a lost majority', [stuck]],
  ['a cloned voter', [stuck, lostWrite, falsePromise]],
  ['undeclared copies', [stuck, lostWrite, falsePromise]],
] as const)('only the injected fault decides what may fall short: %s', (uncoveredFault, excused) => {
  const violations = [stuck, lostWrite, falsePromise, crash]
  expect(violations.filter((violation) => isShortfall({ uncoveredFault, violation }))).toEqual(excused)
})

it('one in a hundred of the runs beyond the guarantees may fall short', () => {
  expect([0, 1, 100, 101].map(maxShortfalls)).toEqual([0, 1, 1, 2])
})

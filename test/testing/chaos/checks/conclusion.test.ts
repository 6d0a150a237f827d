// A chaos run must end its check in time, and must neither blame Trivet for the machine nor excuse a wrong result.

import { expect, it } from 'vitest'
import { checkInThread } from '../../../../src/testing/chaos/checks/check-thread.ts'
import { conclusionOf } from '../../../../src/testing/chaos/checks/conclusion.ts'
import { excuseInterference } from '../../../../src/testing/chaos/checks/user-access.ts'
import { findViolations, noFindings } from '../../../../src/testing/chaos/checks/verdict.ts'
import { History } from '../../../../src/testing/linearizability/history.ts'

it.each([
  [[], 0.9, 'passed'],
  [['undecided'], 0, 'undecided'],
  [['not-recovered'], 0.1, 'violated'],
  [['not-recovered', 'undecided'], 0.9, 'overloaded'],
  [['not-recovered', 'undecided', 'lost-write'], 0.9, 'violated'],
] as const)(
  'a run with %j that waited for a processor %d of its time is %s',
  (types, cpuWaitShare, expected) => {
    const violations = types.map((type) => ({ type, text: '' }))
    expect(conclusionOf({ violations, cpuWaitShare }).type).toBe(expected)
  },
)

it('starving nodes make a run overloaded, even if its clients are idle', () => {
  const run = { violations: [{ type: 'not-recovered', text: '' }], cpuWaitShare: 0 } as const
  expect(conclusionOf({ ...run, nodeWaitRatio: 2.9 }).type).toBe('violated')
  expect(conclusionOf({ ...run, nodeWaitRatio: 3.1 }).type).toBe('overloaded')
})

it("the user's writes to the run's store explain lost writes, but not replicas that differ", () => {
  const violations = (['lost-write', 'duplicate', 'diverged'] as const).map((type) => ({ type, text: '' }))
  expect(excuseInterference(violations, new Set())).toEqual(violations)
  expect(excuseInterference(violations, new Set(['wrote']))).toMatchObject([
    { type: 'undecided' },
    { type: 'diverged' },
  ])
})

it('a run that was cut short does not pass', () => {
  expect(findViolations({ ...noFindings, isCutShort: true })).toMatchObject([{ type: 'undecided' }])
})

it('the search ends as undecided at its deadline, and the other checks still report', async () => {
  const history = new History(() => 0)
  history
    .invoke({ client: 'c', node: 'n1', operation: { type: 'set', key: 'k', value: 'v' } })
    .ok({ type: 'written', version: 1 })
  const findings = { ...noFindings, events: history.events, leaks: ['a socket'] }
  expect(await checkInThread(findings, Promise.resolve())).toMatchObject([
    { type: 'undecided' },
    { type: 'leak' },
  ])
})

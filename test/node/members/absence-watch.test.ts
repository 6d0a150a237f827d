// Operators hear of a member that stays away, and not of one that restarts.

import { pino } from 'pino'
import { expect, it } from 'vitest'
import { AbsenceWatch } from '../../../src/node/members/absence-watch.ts'
import type { Member } from '../../../src/raft/types.ts'
import { realClock } from '../../../src/runtime/clock.ts'

it('warns once of a member that is away for five seconds, unless it is back or removed', () => {
  let now = 0
  const said: string[] = []
  const logger = pino({}, { write: (line: string) => said.push(JSON.parse(line).msg) })
  const watch = new AbsenceWatch({ ...realClock, monotonic: () => now }, logger)
  const members = ['n2', 'n3'].map((id) => ({ id, peer: `peer-${id}` }) as Member)
  const runTo = (end: number) => {
    for (; now < end; now += 500) watch.tick(members)
    return said
  }
  for (const peer of ['peer-n2', 'peer-n3', 'peer-removed']) watch.disconnected(peer)
  expect(runTo(5000)).toEqual([])
  watch.connected('peer-n3')
  expect(runTo(60_000)).toEqual([expect.stringContaining('n2 is down')])
})

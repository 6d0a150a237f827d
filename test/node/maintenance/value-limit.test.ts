// Tests when the leader raises the cluster's limit on a value.

import { pino } from 'pino'
import { expect, it } from 'vitest'
import { ValueLimitRaiser } from '../../../src/node/maintenance/value-limit.ts'
import type { StatusMessage } from '../../../src/node/transport.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Command } from '../../../src/store/model/commands.ts'

const usual = {
  role: 'leader',
  commandVersion: 12,
  own: 300,
  other: { valueBytes: 200 } as object | undefined,
}

it.each([
  ['to the lowest setting', {}, 200],
  ['to its own setting, if that is the lowest', { own: 150 }, 150],
  ['not while a member has the current limit', { other: { valueBytes: 100 } }, undefined],
  ['not while a member is silent', { other: undefined }, undefined],
  ['not while a member announces no setting', { other: {} }, undefined],
  ['not below command version 12', { commandVersion: 11 }, undefined],
  ['not as a follower', { role: 'follower' }, undefined],
])('a node raises the limit on values %s', async (_, changes, valueBytes) => {
  const { role, commandVersion, own, other } = { ...usual, ...changes }
  const proposed: Command[] = []
  await new ValueLimitRaiser({
    replica: {
      raft: { role },
      machine: { commandVersion, maxValueBytes: 100 },
      execute: async (command) => proposed.push(command),
    },
    settings: { valueBytes: own },
    members: { newestKnownMembers: [{ peer: 'self' }, { peer: 'high' }, { peer: 'other' }] },
    self: 'self',
    status: (peer) => ({ high: { valueBytes: 400 }, other })[peer] as StatusMessage | undefined,
    clock: realClock,
    logger: pino({ level: 'silent' }),
  }).tick()
  expect(proposed).toEqual(valueBytes === undefined ? [] : [{ type: 'raiseValueLimit', valueBytes }])
})

// Tests when a node gives its log a new identity. A needless new identity costs a vote, and a missing one
// excludes the node for ever (rule 7).

import pino from 'pino'
import { expect, it } from 'vitest'
import { OutdatedLogDetector } from '../../../src/node/members/own-log.ts'
import type { StatusMessage } from '../../../src/node/transport.ts'
import type { FindingError } from '../../../src/protocol/diagnosis.ts'
import type { Member, RecordedLogIdentity } from '../../../src/raft/types.ts'

const identity = { id: 'own', starts: 3, nonces: [30, 20] }

function configurationNaming(index: number, log: Partial<RecordedLogIdentity> | undefined) {
  const member: Member = { peer: 'a', id: 'a', http: '', p2p: '', voter: true, since: 0, commandVersion: 9 }
  const members = [{ ...member, ...(log && { log: { id: 'own', start: 3, nonce: 30, boot: 0, ...log } }) }]
  return { index, members, configuration: { members } }
}

function setUp({
  isRebuilding = false,
  configurations = [configurationNaming(1, {})],
  voters = ['a', 'b', 'c'],
} = {}) {
  const seen = { renewals: 0, fatal: '' }
  const own = new OutdatedLogDetector({
    self: 'a',
    name: (peer) => peer,
    replica: {
      status: { identity, isRebuilding, role: 'leader', term: 2 },
      raft: { log: { configurations, voters } },
    },
    renewLogIdentity: async () => void seen.renewals++,
    onFatal: (error) => (seen.fatal = (error as FindingError).finding.problem),
    logger: pino({ level: 'silent' }),
  })
  return { own, seen }
}

it.each([
  ['names no log', undefined, 0],
  ['names this start', {}, 0],
  ['names an earlier start', { start: 2, nonce: 20 }, 0],
  ['names a start that the log no longer remembers', { start: 1, nonce: 10 }, 0],
  ['names a later start', { start: 4, nonce: 40 }, 1],
  ['names a different start with the number of the current start', { nonce: 31 }, 1],
  ['names a different start with the number of an earlier start', { start: 2, nonce: 21 }, 1],
  ['names another log', { id: 'other' }, 1],
])(
  'a node treats its Raft log as an old copy only if the committed configuration lists another log or an unknown restart: it %s',
  (_, log, renewals) => {
    const { own, seen } = setUp()
    own.check(configurationNaming(5, log))
    own.check(configurationNaming(5, log))
    expect(seen.renewals).toBe(renewals)
  },
)

it.each([
  ['waits to be admitted', { isRebuilding: true }],
  ['is named by a later, uncommitted configuration', { configurations: [configurationNaming(6, {})] }],
])(
  "a node does not reset its new Raft log's id again while the committed configuration still lists its old log: the new log %s",
  (_, options) => {
    const { own, seen } = setUp(options)
    own.check(configurationNaming(5, { id: 'other' }))
    expect(seen.renewals).toBe(0)
  },
)

it.each([
  ['is ahead of the voter in the current term', {}, 1],
  ['was ahead of the leader of an earlier term', { aheadOfTerm: 1 }, 0],
  ['is not admitted', { rebuilding: true }, 0],
  ['is an older copy itself', { log: { ...identity, starts: 2 } }, 0],
])(
  'the only voter treats its log as an old copy only if a read replica with a valid log is ahead of it: the replica %s',
  (_, status, renewals) => {
    const { own, seen } = setUp({ voters: ['a'] })
    for (const replica of configurationNaming(1, {}).members)
      own.onStatus(replica, { aheadOfTerm: 2, log: identity, ...status } as unknown as StatusMessage)
    expect(seen.renewals).toBe(renewals)
  },
)

it.each([
  ['the same configuration', 5, 'other', true],
  ['an earlier one that names the same log', 4, 'other', true],
  ['a later one that names the same log, which a leader has admitted again', 6, 'other', false],
  ['an earlier one that names a third log', 4, 'third', false],
])(
  'a new id supersedes only the announcement that caused it, and its like: %s',
  (_, index, id, isSuperseded) => {
    const { own } = setUp()
    expect(own.isSuperseded(configurationNaming(index, { id }))).toBe(false)
    own.check(configurationNaming(5, { id: 'other' }))
    expect(own.isSuperseded(configurationNaming(index, { id }))).toBe(isSuperseded)
  },
)

it('a node stops if the cluster lists another Raft log for it four times in a row, because a second process must use its identity', async () => {
  const { own, seen } = setUp()
  for (let round = 0; round < 4; round++) {
    own.check(configurationNaming(5, { id: 'other' }))
    await new Promise(setImmediate)
  }
  expect(seen).toEqual({ renewals: 3, fatal: 'twin' })
})

// Tests the election timers and the vote count on their own, without terms, durable votes or messages.

import { expect, it } from 'vitest'
import { Election, type ElectionOptions } from '../../src/raft/election.ts'
import { Log } from '../../src/raft/log.ts'
import type { MemberId, Message } from '../../src/raft/types.ts'
import { configurationOf, RaftDisk } from './raft-node.ts'

function electionOf(members: readonly MemberId[], options: Partial<ElectionOptions> = {}): Election {
  const disk = new RaftDisk(configurationOf(members), [], { term: 1, votedFor: undefined })
  const log = new Log(disk.recover(), { cacheBytes: 1000 })
  const times = { electionTicks: 10, failoverTicks: 4, deferTicks: 5, random: () => 0 }
  return new Election({ self: 'a', ...times, ...options }, log)
}

const vote = (
  from: MemberId,
  askedTerm: number,
  how: { preVote: boolean; granted?: boolean },
): Extract<Message, { type: 'vote' }> => ({
  type: 'vote',
  from,
  to: 'a',
  term: 1,
  askedTerm,
  granted: true,
  ...how,
})

/** The ticks after `from` and up to `to` at which the replica starts a pre-vote. */
function preVoteTicks(election: Election, from: number, to: number): number[] {
  const at: number[] = []
  for (let now = from + 1; now <= to; now++) if (election.tick(now) === 'pre-vote') at.push(now)
  return at
}

it('lengthens the election timeout after four terms without a leader, until a leader is elected (rule 12)', () => {
  const election = electionOf(['a', 'b', 'c'])
  const waitInNextTerm = () => {
    election.countNewTerm()
    election.becomeFollower(0)
    return election.nextPreVoteAt
  }
  expect(Array.from({ length: 9 }, waitInNextTerm)).toEqual([10, 10, 10, 10, 20, 30, 40, 40, 40])
  election.recordLeaderContact(0)
  expect(election.nextPreVoteAt).toBe(10)
  Array.from({ length: 9 }, waitInNextTerm)
  election.becomeLeader()
  expect(waitInNextTerm()).toBe(10)
})

it("campaigns once per timeout, and resets the timer on a leader's message or a granted vote", () => {
  const election = electionOf(['a', 'b', 'c'])
  expect(preVoteTicks(election, 0, 25)).toEqual([10, 20])
  election.recordLeaderContact(25)
  expect(preVoteTicks(election, 25, 36)).toEqual([35])
  election.onVoteGranted(44)
  expect(preVoteTicks(election, 44, 54)).toEqual([54])
})

it("delays its own pre-vote briefly after granting another replica's pre-vote", () => {
  const election = electionOf(['a', 'b', 'c'])
  election.onPreVoteGranted('b', 9)
  expect(preVoteTicks(election, 9, 20)).toEqual([14])
})

it('a follower retries its pre-vote quickly three times after the leader disconnects, then once per timeout (rule 12)', () => {
  const election = electionOf(['a', 'b', 'c'])
  election.recordLeaderContact(1)
  election.onPreVoteGranted('b', 2)
  election.onLeaderDisconnected('b', 2)
  expect(election.heardLeaderRecently(2)).toBe(false)
  // The delays are 1, 2 and 4 ticks. The election timeout counts from the last attempt.
  expect(preVoteTicks(election, 2, 25)).toEqual([3, 5, 9, 19])
})

it('only the remaining voter with the lowest id starts a pre-vote at once when the leader disconnects (rule 12)', () => {
  const voters = ['a', 'b', 'c', 'd', 'e']
  const asking = (lost: MemberId) =>
    voters.filter(
      (self) => self !== lost && electionOf(voters, { self }).onLeaderDisconnected(lost, 2) === 'pre-vote',
    )
  expect(voters.map(asking)).toEqual([['b'], ['a'], ['a'], ['a'], ['a']])
})

it('a voter that is being demoted starts no immediate pre-vote when the leader disconnects', () => {
  expect(electionOf(['b', 'c', 'd'], { self: 'a' }).onLeaderDisconnected('b', 2)).toBe('wait')
})

it('delays its own campaign after granting a vote, even if the leader has disconnected (rule 12)', () => {
  const election = electionOf(['a', 'b', 'c'])
  election.onLeaderDisconnected('b', 2)
  election.onVoteGranted(2)
  expect(preVoteTicks(election, 2, 7)).toEqual([7])
})

it('a replica that is postponing its campaign postpones it further while it writes to disk (rule 12)', () => {
  const deferring = electionOf(['a', 'b', 'c'])
  const free = electionOf(['a', 'b', 'c'])
  for (const election of [deferring, free]) election.deferCampaign(4)
  deferring.extendDeferral(8)
  free.extendDeferral(9)
  expect(preVoteTicks(deferring, 8, 20)).toEqual([13])
  expect(preVoteTicks(free, 9, 19)).toEqual([10])
})

it('a follower that has heard from a new leader campaigns at its normal timeout, even while it writes to disk (rule 12)', () => {
  const election = electionOf(['a', 'b', 'c'])
  election.onVoteGranted(1)
  election.recordLeaderContact(2)
  for (let now = 3; now <= 11; now++) election.extendDeferral(now)
  expect(preVoteTicks(election, 11, 20)).toEqual([12])
})

it("a follower cancels the early pre-votes that a leader's disconnect has scheduled once it hears from a leader", () => {
  const election = electionOf(['a', 'b', 'c'])
  election.onLeaderDisconnected('b', 2)
  election.recordLeaderContact(2)
  expect(preVoteTicks(election, 2, 11)).toEqual([])
})

it('a candidate waits a full election timeout before its next pre-vote, even if the leader has disconnected', () => {
  const election = electionOf(['a', 'b', 'c'])
  election.onLeaderDisconnected('b', 2)
  election.campaign(2, 2)
  expect(preVoteTicks(election, 2, 12)).toEqual([12])
})

it('goes from pre-vote to vote to a win, and counts only the votes of the current round (rule 12)', () => {
  const election = electionOf(['a', 'b', 'c'])
  expect(election.startPreVote(2)).toBe('open')
  expect(election.role).toBe('preCandidate')
  expect(election.countVote(vote('b', 3, { preVote: true }))).toBe('open')
  expect(election.countVote(vote('b', 2, { preVote: false }))).toBe('open')
  expect(election.countVote(vote('b', 2, { preVote: true }))).toBe('campaign')
  election.campaign(2, 10)
  expect(election.role).toBe('candidate')
  expect(election.countVote(vote('b', 2, { preVote: true }))).toBe('open')
  expect(election.countVote(vote('b', 2, { preVote: false }))).toBe('open')
  // The member's own vote counts once it is durable. It is the second of the two that are needed.
  expect(election.countVote(vote('a', 2, { preVote: false }))).toBe('won')
})

it('loses a pre-vote when a majority refuses, and ignores votes once it is a follower', () => {
  const election = electionOf(['a', 'b', 'c'])
  election.startPreVote(2)
  expect(election.countVote(vote('b', 2, { preVote: true, granted: false }))).toBe('open')
  expect(election.countVote(vote('c', 2, { preVote: true, granted: false }))).toBe('lost')
  election.becomeFollower(3)
  expect(election.role).toBe('follower')
  expect(election.countVote(vote('b', 2, { preVote: true }))).toBe('open')
})

it('campaigns at the first tick in a single-node cluster, without pre-votes', () => {
  const election = electionOf(['a'])
  expect(preVoteTicks(election, 0, 1)).toEqual([1])
  expect(election.startPreVote(2)).toBe('campaign')
})

it("a candidate loses at once when the other voters refuse, without waiting for the disconnected leader's vote", () => {
  const election = electionOf(['a', 'b', 'c'])
  election.onLeaderDisconnected('c', 1)
  election.campaign(3, 2)
  expect(election.countVote(vote('a', 3, { preVote: false }))).toBe('open')
  expect(election.countVote(vote('b', 3, { preVote: false, granted: false }))).toBe('lost')
})

it('a candidate stops counting the disconnected leader as a refusal once an election timeout has passed', () => {
  const election = electionOf(['a', 'b'])
  election.onLeaderDisconnected('b', 1)
  expect(election.startPreVote(3)).toBe('lost')
  election.becomeFollower(9)
  expect(preVoteTicks(election, 9, 30)).not.toEqual([])
  expect(election.startPreVote(3)).toBe('open')
  expect(election.countVote(vote('b', 3, { preVote: true }))).toBe('campaign')
})

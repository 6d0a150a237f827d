// Planted bugs in votes, replication and reads.

import { busyReaders, type Mutant, mutantOf, withFaults } from './mutant.ts'

export const consensus: readonly Mutant[] = [
  // ── votes ──────────────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'votes twice in a term',
    'raft/term-and-vote.ts',
    ' && (this.#votedFor === undefined || this.#votedFor === candidate)',
    '',
    withFaults(['crash of all', 'depose', 'heal links', 'transfer', 'slow disk'], {
      nodes: 5,
      clients: 1,
      thinkTimeMs: 150,
      electionMs: 100,
      heartbeatMs: 20,
      delay: { min: 5, max: 40 },
    }),
  ),
  mutantOf(
    'keeps its vote only in memory',
    'raft/term-and-vote.ts',
    'return { term: this.#term, votedFor: this.#votedFor }',
    'return { term: this.#term, votedFor: undefined }',
  ),
  mutantOf(
    'forgets its vote with its candidacy',
    'raft/term-and-vote.ts',
    'if (this.isRebuilding && leader !== undefined) this.#votedFor ??= leader',
    'this.#votedFor = undefined',
  ),
  mutantOf(
    'votes for whoever asks, whatever its log',
    'raft/log.ts',
    'return last.term > this.lastTerm || (last.term === this.lastTerm && last.index >= this.#lastIndex)',
    'return last.index >= 0',
    withFaults(['depose', 'usurp', 'crash']),
  ),
  mutantOf(
    'compares logs by their length alone',
    'raft/log.ts',
    'return last.term > this.lastTerm || (last.term === this.lastTerm && last.index >= this.#lastIndex)',
    'return last.index >= this.#lastIndex',
    withFaults(['usurp', 'depose', 'heal links'], { faultPhaseMs: 8000, timeoutsMs: [30], electionMs: 250 }),
  ),
  mutantOf(
    'lets votes and acknowledgements leave before their save',
    'raft/outbox.ts',
    'this.#messagesAwaitingSave.push(message)\n  }',
    'this.#messages.push(message)\n  }',
  ),
  // ── log replication ────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'commits an entry of an old term by counting',
    'raft/leadership.ts',
    ' || this.#log.term(index) !== this.#options.term',
    '',
  ),
  mutantOf(
    'counts the leader before its own sync',
    'raft/leadership.ts',
    'this.#progressByMember.get(voter)?.matchIndex ?? this.#log.savedIndex',
    'this.#progressByMember.get(voter)?.matchIndex ?? this.#log.lastIndex',
  ),
  mutantOf(
    'acknowledges entries before their sync',
    'raft/outbox.ts',
    "if (message.type !== 'appended' || !this.#mergeAcknowledgement(message))\n      this.#messagesAwaitingSave.push(message)",
    "if (message.type === 'appended') this.#messages.push(message)\n    else this.#messagesAwaitingSave.push(message)",
  ),
  {
    name: 'commits what it has not matched with its leader',
    // Two edits are needed, because the leader and the follower each prevent this bug.
    edits: [
      {
        file: 'raft/leadership.ts',
        find: 'Math.min(progress.matchIndex, this.#log.commitIndex)\n      progress.sentCommitIndex',
        replace: 'this.#log.commitIndex\n      progress.sentCommitIndex',
      },
      {
        file: 'raft/follower.ts',
        find: 'message.commitIndex, matchWithLeader.index, ',
        replace: 'message.commitIndex, ',
      },
    ],
    focus: withFaults(['depose', 'heal links']),
  },
  mutantOf(
    'lets a late append shorten the log',
    'raft/log.ts',
    'const firstNewPosition = entries.findIndex((entry) => this.term(entry.index) !== entry.term)',
    'const firstNewPosition = entries.length > 0 ? 0 : -1',
  ),
  mutantOf(
    'applies what its own log does not hold',
    'raft/log.ts',
    'return Math.min(this.#commitIndex, this.#savedIndex)',
    'return this.#commitIndex',
  ),
  mutantOf(
    'announces entries before its own sync',
    'raft/leadership.ts',
    'progress.clientIndex, this.#log.savedIndex, ',
    'progress.clientIndex, ',
    withFaults(['slow disk']),
  ),
  mutantOf(
    'commits announced entries before its own sync',
    'raft/follower.ts',
    '?? 0, log.savedIndex)',
    '?? 0)',
    withFaults(['slow disk']),
  ),
  mutantOf(
    'takes itself and one of four followers for a majority',
    'raft/leadership.ts',
    'majority(voters.length) === 2',
    'voters.length >= 2',
    withFaults(['slow disk'], { nodes: 5 }),
  ),
  mutantOf(
    'takes itself and a learner for a majority',
    'raft/leadership.ts',
    ' && voters.includes(peer)',
    '',
    withFaults(['add read replica', 'slow disk'], { spares: 2 }),
  ),
  mutantOf(
    'reads below an index that it has announced',
    'raft/leadership.ts',
    'Math.max(this.#log.commitIndex, this.#announcedIndex)',
    'this.#log.commitIndex',
    withFaults([], { ...busyReaders, thinkTimeMs: 5, delay: { min: 5, max: 15 } }),
  ),
  mutantOf(
    'serves a read at any entry of the term that has confirmed it',
    'raft/read-rounds.ts',
    'applied.term > read.term',
    'applied.term >= read.term',
    withFaults(['slow disk']),
  ),
  // ── reads ──────────────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'reads without a round',
    'raft/leadership.ts',
    'else if (this.#hasCommittedInTerm) this.#readRounds.addToNextRound(read, index)',
    'else if (this.#hasCommittedInTerm) this.#options.answerRead(read, this.#log.commitIndex)',
    withFaults(['freeze in a round']),
  ),
  {
    name: 'reads before the first commit of the term',
    edits: [
      {
        file: 'raft/leadership.ts',
        find: 'else if (this.#hasCommittedInTerm) this.#readRounds.addToNextRound(read, index)',
        replace:
          'else if (this.#log.commitIndex > 0) this.#readRounds.addToNextRound(read, this.#log.commitIndex)',
      },
      // A leader holds its answers until it counts the time. That wait hides the bug, because the readers catch up.
      {
        file: 'node/time/leader-clock.ts',
        find: 'state?.lastAppliedTerm === raft.term',
        replace: 'state !== undefined',
      },
    ],
    focus: withFaults(['crash', 'depose', 'heal links', 'slow disk'], {
      keys: ['a'],
      counters: [],
      thinkTimeMs: 5,
      delay: { min: 5, max: 15 },
    }),
  },
  mutantOf(
    'lets a read join a round that was sent before it came',
    'raft/read-rounds.ts',
    'round: this.#lastSentRound + 1 })',
    'round: this.#lastSentRound })',
    withFaults(['freeze in a round'], {
      faultPhaseMs: 8000,
      betweenFaultsMs: 500,
      timeoutsMs: [100, 1500],
      clients: 6,
    }),
  ),
  mutantOf(
    'takes an answer to an old round for one to the last',
    'raft/leadership.ts',
    'progress.answeredRound = Math.max(progress.answeredRound, round)',
    'progress.answeredRound = this.#readRounds.lastSentRound',
    withFaults(['creeping delay']),
  ),
  mutantOf(
    'answers the reads that wait as its leadership ends',
    'raft/leadership.ts',
    'for (const read of this.#readRounds.drain()) this.#options.answerRead(read, undefined)',
    'for (const read of this.#readRounds.drain()) this.#options.answerRead(read, this.#log.commitIndex)',
    withFaults(['depose', 'heal links', 'freeze in a round']),
  ),
  mutantOf(
    'asks under read ids that repeat after a restart',
    'node/reads/read-barrier.ts',
    'this.#lastRequestId = options.nonce * requestIdsPerProcess',
    'this.#lastRequestId = 0',
    withFaults(['crash']),
  ),
  mutantOf(
    'serves a read before its index is applied',
    'node/reads/read-barrier.ts',
    'if (!hasReached(applied, confirmed.position)) {',
    'if (!hasReached({ ...applied, index: applied.index + 1 }, confirmed.position)) {',
    withFaults(['slow disk']),
  ),
  {
    name: 'counts a request in the quorum of a read although its own term is stale',
    edits: [
      // This edit is harmless by itself. Without it, no ReadIndex request of a later term reaches a deposed
      // leader.
      {
        file: 'raft/raft.ts',
        find: "this.#send(this.#leader, { type: 'readIndex', id })",
        replace: "for (const to of this.#otherVoters()) this.#send(to, { type: 'readIndex', id })",
      },
      // This edit is harmless too. It makes the deposed leader learn of the later term more slowly.
      {
        file: 'raft/raft.ts',
        find: "this.#send(message.from, { type: 'heartbeatAnswer', round: 0 })",
        replace: '',
      },
      {
        file: 'raft/raft.ts',
        find: 'isRequesterInLeaderTerm: message.term === this.term',
        replace: 'isRequesterInLeaderTerm: true',
      },
    ],
    focus: withFaults(['depose with a minority'], {
      ...busyReaders,
      thinkTimeMs: 5,
      betweenFaultsMs: 40,
      reconnectDelay: 2,
    }),
  },
  mutantOf(
    'counts the request of a learner in the quorum of a read',
    'raft/leadership.ts',
    'return confirmationCount >= majority(',
    'return confirmationCount + (this.#voters.includes(from) ? 0 : 1) >= majority(',
    withFaults(['add read replica', 'depose with a minority'], {
      ...busyReaders,
      spares: 2,
      betweenFaultsMs: 40,
    }),
  ),
  mutantOf(
    'counts the request and the answer of one voter as two',
    'raft/leadership.ts',
    'confirmationCount++',
    'confirmationCount += hasAnswered && voter === from ? 2 : 1',
    withFaults(['depose with a minority'], { ...busyReaders, nodes: 5 }),
  ),
  mutantOf(
    'counts the age of its state from the end of a barrier',
    'node/reads/freshness.ts',
    'this.#lastCompletedRequest = request\n',
    'this.#lastCompletedRequest = { ...request, sentAt: this.#clock.monotonic(), sentAtWallTime: this.#clock.wall() }\n',
    withFaults([], {
      ...busyReaders,
      timeoutsMs: [400],
      delay: { min: 5, max: 15 },
      maxStales: [10, 20],
      faultPhaseMs: 1500,
    }),
  ),
  mutantOf(
    'serves reads for twice their maxStale',
    'node/reads/freshness.ts',
    'request.sentAtWallTime) < maxMs',
    'request.sentAtWallTime) < 2 * maxMs',
    withFaults(['isolate', 'heal links'], { ...busyReaders, maxStales: [20, 40] }),
  ),
]

// Intentionally broken programs, each with a small edit. The simulator must catch all of them; otherwise its successes
// would prove nothing.

import type { Focus } from './plan.ts'

type Edit = {
  /** Below `src`. */
  readonly file: string
  /** Must be there exactly once. */
  readonly find: string
  readonly replace: string
}

export type Variant = {
  readonly name: string
  readonly edits: readonly Edit[]
  /** What reveals the variant, if few seeds draw it. A narrow focus keeps a hunt short when the seeds change their meaning. */
  readonly focus?: Focus
}

const one = (name: string, file: string, find: string, replace: string, focus: Focus = {}): Variant => ({
  name,
  edits: [{ file, find, replace }],
  focus,
})

/** Clients that soon give up at a node that is cut off, so that some write while others read. */
const busyReaders = {
  keys: ['a'],
  counters: [],
  ttls: [],
  patience: [30],
  electionMs: 250,
  delay: { least: 0.2, most: 3 },
  roughStart: false,
}

/** Three nodes whose clients are busy while these faults come. */
const under = (faults: readonly string[], plan: Focus['plan'] = {}): Focus => ({
  faults,
  plan: {
    nodes: 3,
    spares: 0,
    clients: 4,
    thinkingMs: 20,
    faultyMs: 3000,
    betweenFaultsMs: 200,
    isDoomed: false,
    programs: false,
    maxStales: [],
    past: false,
    leases: false,
    trial: undefined,
    ...plan,
  },
})

const withPrograms = under(['transfer'], {
  programs: true,
  clients: 1,
  thinkingMs: 150,
  faultyMs: 12_000,
  betweenFaultsMs: 1000,
})

/** All records lie in value files, and these are collected all the time. */
const collecting = { values: { largeBytes: 32, fullBytes: 512 } }

export const variants: readonly Variant[] = [
  // ── votes ──────────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'votes twice in a term',
    'raft/raft.ts',
    '(this.#votedFor === undefined || this.#votedFor === message.from) &&',
    '',
    under(['crash of all', 'depose', 'heal links', 'transfer', 'slow disk'], {
      nodes: 5,
      clients: 1,
      thinkingMs: 150,
      electionMs: 100,
      heartbeatMs: 20,
      delay: { least: 5, most: 40 },
    }),
  ),
  one(
    'keeps its vote only in memory',
    'raft/raft.ts',
    'const hardState = { term: this.#term, votedFor: this.#votedFor }',
    'const hardState = { term: this.#term, votedFor: undefined }',
  ),
  one(
    'forgets its vote with its candidacy',
    'raft/raft.ts',
    `    const leadership = this.#leadership
    this.#leadership = undefined
    this.#leader = leader`,
    `    const leadership = this.#leadership
    this.#votedFor = undefined
    this.#leadership = undefined
    this.#leader = leader`,
  ),
  one(
    'votes for whoever asks, whatever its log',
    'raft/log.ts',
    'return last.term > this.lastTerm || (last.term === this.lastTerm && last.index >= this.#lastIndex)',
    'return last.index >= 0',
    under(['depose', 'usurp', 'crash']),
  ),
  one(
    'compares logs by their length alone',
    'raft/log.ts',
    'return last.term > this.lastTerm || (last.term === this.lastTerm && last.index >= this.#lastIndex)',
    'return last.index >= this.#lastIndex',
    under(['usurp', 'depose', 'heal links'], { faultyMs: 8000, patience: [30], electionMs: 250 }),
  ),
  one(
    'lets votes and acknowledgements leave before their save',
    'raft/outbox.ts',
    'this.#promises.push(message)\n  }',
    'this.#messages.push(message)\n  }',
  ),
  // ── the log, between nodes ─────────────────────────────────────────────────────────────────────────────────────
  one(
    'commits an entry of an old term by counting',
    'raft/leadership.ts',
    ' || this.#log.term(index) !== this.#options.term',
    '',
  ),
  one(
    'counts the leader before its own sync',
    'raft/leadership.ts',
    'this.#progress.get(voter)?.matchIndex ?? this.#log.savedIndex',
    'this.#progress.get(voter)?.matchIndex ?? this.#log.lastIndex',
  ),
  one(
    'acknowledges entries before their sync',
    'raft/outbox.ts',
    "if (message.type !== 'appended' || !this.#joined(message)) this.#promises.push(message)",
    "if (message.type === 'appended') this.#messages.push(message)\n    else this.#promises.push(message)",
  ),
  one(
    'tells followers a commit index beyond what they have acknowledged',
    'raft/leadership.ts',
    `      const commitIndex = Math.min(progress.matchIndex, this.#log.commitIndex)
      progress.sentCommit`,
    `      const commitIndex = this.#log.commitIndex
      progress.sentCommit`,
    under(['depose', 'heal links']),
  ),
  one(
    'lets a late append shorten the log',
    'raft/log.ts',
    'const fresh = entries.findIndex((entry) => this.term(entry.index) !== entry.term)',
    'const fresh = entries.length > 0 ? 0 : -1',
  ),
  one(
    'applies what its own log does not hold',
    'raft/log.ts',
    'return Math.min(this.#commitIndex, this.#savedIndex)',
    'return this.#commitIndex',
  ),
  // ── reads ──────────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'reads without a round',
    'raft/leadership.ts',
    'else if (this.#committedInTerm) this.#reads.join(read, this.#log.commitIndex)',
    'else if (this.#committedInTerm) this.#options.answerRead(read, this.#log.commitIndex)',
    under(['freeze in a round']),
  ),
  one(
    'reads before the first commit of the term',
    'raft/leadership.ts',
    'else if (this.#committedInTerm) this.#reads.join(read, this.#log.commitIndex)',
    'else if (this.#log.commitIndex > 0) this.#reads.join(read, this.#log.commitIndex)',
    under(['crash', 'depose', 'heal links', 'slow disk'], {
      keys: ['a'],
      counters: [],
      thinkingMs: 5,
      delay: { least: 5, most: 15 },
    }),
  ),
  one(
    'lets a read join a round that was sent before it came',
    'raft/read-rounds.ts',
    'round: this.#sent + 1 })',
    'round: this.#sent })',
    under(['freeze in a round'], { faultyMs: 8000, betweenFaultsMs: 500, patience: [100, 1500], clients: 6 }),
  ),
  one(
    'takes an answer to an old round for one to the last',
    'raft/leadership.ts',
    'progress.answeredRound = Math.max(progress.answeredRound, round)',
    'progress.answeredRound = this.#reads.sent',
    under(['creeping delay']),
  ),
  one(
    'answers the reads that wait as its leadership ends',
    'raft/leadership.ts',
    'for (const read of this.#reads.drain()) this.#options.answerRead(read, undefined)',
    'for (const read of this.#reads.drain()) this.#options.answerRead(read, this.#log.commitIndex)',
    under(['depose', 'heal links', 'freeze in a round']),
  ),
  one(
    'asks under read ids that repeat after a restart',
    'node/replica/read-barrier.ts',
    'this.#lastId = options.boot * idsPerSecond',
    'this.#lastId = 0',
    under(['crash']),
  ),
  one(
    'serves a read before its index is applied',
    'node/replica/read-barrier.ts',
    'if (confirmed.index > index) {',
    'if (confirmed.index > index + 1) {',
    under(['slow disk']),
  ),
  {
    name: 'counts a request in the quorum of a read although its own term is stale',
    edits: [
      // Harmless by itself. Without it no request of a later term reaches a deposed leader.
      {
        file: 'raft/raft.ts',
        find: "this.#send(this.#leader, { type: 'readIndex', id })",
        replace: "for (const to of this.#otherVoters()) this.#send(to, { type: 'readIndex', id })",
      },
      // Harmless too: the deposed leader learns of the later term less soon.
      {
        file: 'raft/raft.ts',
        find: "this.#send(message.from, { type: 'heartbeatAnswer', round: 0 })",
        replace: '',
      },
      { file: 'raft/raft.ts', find: 'isInTerm: message.term === this.#term', replace: 'isInTerm: true' },
    ],
    focus: under(['depose with a minority'], {
      ...busyReaders,
      thinkingMs: 5,
      betweenFaultsMs: 40,
      reconnectDelay: 2,
    }),
  },
  one(
    'counts the request of a learner in the quorum of a read',
    'raft/leadership.ts',
    'return count >= majority(',
    'return count + (this.#voters.includes(from) ? 0 : 1) >= majority(',
    under(['add read replica', 'depose with a minority'], { ...busyReaders, spares: 2, betweenFaultsMs: 40 }),
  ),
  one(
    'counts the request and the answer of one voter as two',
    'raft/leadership.ts',
    '(voter === from && isInTerm === true)) count++',
    '(voter === from && isInTerm === true)) count += hasAnswered && voter === from ? 2 : 1',
    under(['depose with a minority'], { ...busyReaders, nodes: 5 }),
  ),
  one(
    'counts the age of its state from the end of a barrier',
    'node/replica/freshness.ts',
    'this.#completed = request\n',
    'this.#completed = { ...request, at: this.#clocks.now(), wallAt: this.#clocks.wallClock() }\n',
    under([], {
      ...busyReaders,
      patience: [400],
      delay: { least: 5, most: 15 },
      maxStales: [10, 20],
      faultyMs: 1500,
    }),
  ),
  one(
    'serves reads for twice their maxStale',
    'node/replica/freshness.ts',
    'request.wallAt) < maxMs',
    'request.wallAt) < 2 * maxMs',
    under(['isolate', 'heal links'], { ...busyReaders, maxStales: [20, 40] }),
  ),
  // ── the log, on disk ───────────────────────────────────────────────────────────────────────────────────────────
  one(
    'takes what it can read after a restart for durable',
    'store/wal/wal-recovery.ts',
    'return { proven, end, cutBytes: rest.usedBytes }',
    'return { proven: end, end, cutBytes: rest.usedBytes }',
    under(['failed sync', 'power loss']),
  ),
  one(
    'syncs again after a sync that failed',
    'store/wal/wal-writer.ts',
    'await this.#file.write(this.#end, bytes)',
    'await this.#file.write(this.#end, bytes).catch(() => this.#file.sync())',
    under(['failed sync', 'power loss']),
  ),
  one(
    'never syncs the log',
    'store/wal/wal-writer.ts',
    "{ access: 'create', durable: true }",
    "{ access: 'create', durable: false }",
  ),
  one(
    'never syncs the directory of the log',
    'store/wal/wal-writer.ts',
    '    await disk.syncDirectory(directory)\n',
    '',
  ),
  one(
    'accepts a torn tail',
    'store/wal/wal-recovery.ts',
    'if (!isBodySound(buffer, start, address, header)) return undefined',
    '',
    under(['failed write', 'crash within a disk call']),
  ),
  {
    name: 'cuts damage like a torn tail',
    edits: [
      {
        file: 'store/wal/wal-recovery.ts',
        find: 'if (Math.max(proven, rest.claimed) > end) {',
        replace: 'if (rest.claimed < 0) {',
      },
      {
        file: 'store/wal/wal-recovery.ts',
        find: `      if (batch === undefined || offset + batch.bytes > to) {
        throw damage(where, 'a synced batch cannot be read')
      }`,
        replace: '      if (batch === undefined || offset + batch.bytes > to) return',
      },
    ],
    focus: under(['bit flip in log', 'hung state'], {
      nodes: 5,
      thinkingMs: 5,
      faultyMs: 1000,
      segmentBytes: 2 ** 18,
      delay: { least: 0, most: 1 },
    }),
  },
  one(
    'takes a torn tail for damage',
    'store/wal/wal-recovery.ts',
    'if (Math.max(proven, rest.claimed) > end) {',
    'if (Math.max(proven, rest.claimed) > end || rest.usedBytes > 0) {',
    under(['failed write', 'crash within a disk call']),
  ),
  one(
    'starts again under the same boot number',
    'store/wal/wal-options.ts',
    'return Math.max(previous + 1, Math.floor(now / 1000))',
    'return Math.max(previous, 1)',
  ),
  one(
    'loses term and vote with the segment that had them',
    'store/wal/wal.ts',
    'hardState: this.#state.hardState,',
    'hardState: this.recovered.hardState,',
  ),
  one(
    'compacts the log and forgets its configurations',
    'store/wal/wal.ts',
    'const configuration = this.#state.configurationAt(index)',
    'const { configuration } = this.#state.base',
  ),
  one(
    'votes again as soon as it has caught up after the loss of its log',
    'raft/raft.ts',
    `    const boot = this.#rebuilding
    if (boot === undefined) return
`,
    `    const boot = this.#rebuilding
    if (boot === undefined) return
    if (this.#log.commitIndex === this.#log.lastIndex) {
      this.#rebuilding = undefined
      return
    }
`,
    under(['bit flip in log', 'crash']),
  ),
  // ── the state ──────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'writes the applied index in a batch of its own',
    'store/rows/writer.ts',
    'await writeBatch(this.#level, [...this.#overlay.take(), ...own, meta, mark], this.#time)',
    `await writeBatch(this.#level, this.#overlay.take(), this.#time)
      await writeBatch(this.#level, [...own, meta, mark], this.#time)`,
  ),
  one(
    'writes the state unsynced',
    'store/rows/level.ts',
    'const synced = { sync: true }',
    'const synced = { sync: false }',
  ),
  one(
    'serves a state whose rows nobody has checked',
    'node/maintenance/state-keeper.ts',
    'void this.#check(machine)',
    'this.#open(machine)',
    under(['lost or stale row']),
  ),
  one(
    'lets the old state go before the log names the new one',
    'node/storage/storage.ts',
    `    await wal.install(loaded)
    await this.#opened?.machine.close()
`,
    `    await this.#opened?.machine.close()
    await this.#states.sweep((name) => name === loaded.directory)
    await wal.install(loaded)
`,
  ),
  one(
    'writes a batch of LevelDB beside an open snapshot',
    'store/rows/read-write-lock.ts',
    `if (this.isFree) this.#reads += 1
    else await queued(this.#waitingReads)`,
    'this.#reads += 1',
  ),
  // ── value files ─────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'never syncs a value file',
    'store/values/value-files.ts',
    '    await handle.sync()\n',
    '',
    under(['power loss', 'crash at a value file'], collecting),
  ),
  one(
    'writes a pointer while its value file is being synced',
    'store/values/value-files.ts',
    'await handle.sync()',
    'void handle.sync().catch(() => {})',
    under(['hung state', 'power loss'], collecting),
  ),
  one(
    'never syncs the name of a value file',
    'store/values/value-files.ts',
    'if (isNew) await this.#disk.syncDirectory(this.#directory)',
    '',
    under(['power loss', 'crash at a value file'], collecting),
  ),
  one(
    'syncs a value file again after a sync that failed',
    'store/values/value-files.ts',
    'await handle.sync()',
    'await handle.sync().catch(() => handle.sync())',
    under(['failed value file', 'power loss'], collecting),
  ),
  one(
    'removes a value file before LevelDB has forgotten it',
    'store/values/value-level.ts',
    '    await this.#level.write([{ key: valueFileKey(file), value: undefined }], this.#options.time)\n    await this.#files.remove(file)',
    '    await this.#files.remove(file)\n    await this.#level.write([{ key: valueFileKey(file), value: undefined }], this.#options.time)',
    under(['crash at a value file', 'failed LevelDB'], collecting),
  ),
  one(
    'removes a value file without moving the rows that are needed',
    'store/values/value-sweeper.ts',
    'await moveAway(some)',
    '',
    under(['power loss', 'crash at a value file'], collecting),
  ),
  one(
    'moves a row of a value file that was replaced meanwhile',
    'store/values/value-level.ts',
    'const key = this.#pointerTo(row)',
    'const { key } = row',
    under(['crash'], { values: { largeBytes: 32, fullBytes: 256 }, overlayBytes: 1, keys: [...'abcdefgh'] }),
  ),
  one(
    'collects rows of value files that the history needs',
    'store/values/value-level.ts',
    'return this.#pointsAt(moved, location) ? moved : undefined',
    'return undefined',
    under(['power loss', 'crash at a value file'], collecting),
  ),
  one(
    'answers a past read from the last change instead of the first',
    'store/past/past-iterator.ts',
    "view.change('first', changes",
    "view.change('last', changes",
    under([], { past: true }),
  ),
  one(
    'answers a past read whose changes were trimmed',
    'store/past/past.ts',
    'header.since = Math.max(header.since, trimmed.last.revision)',
    '',
    under([], { past: true }),
  ),
  one(
    'collects rows of value files that a past read needs',
    'store/values/value-level.ts',
    'if (this.#pointsAt(kept, location)) return kept',
    '',
    under([], { ...collecting, past: true }),
  ),
  one(
    'collects value files after a write has failed',
    'store/values/value-level.ts',
    'if (this.#failure !== undefined) throw this.#failure.error',
    '',
    under(['failed LevelDB', 'slow disk'], collecting),
  ),
  // ── sick disks ──────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'leads on with a sick disk',
    'node/members/disk-monitor.ts',
    'this.#handOver(symptom)',
    'return',
    under([], { faultyMs: 500, trial: 'leader with a sick disk' }),
  ),
  // ── once only ──────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'applies a command twice that came twice',
    'store/apply/apply.ts',
    "if (status.type === 'decided') return",
    "if (status.type === 'past') return",
    under(['leaders of an earlier version', 'transfer', 'break connection', 'weather']),
  ),
  {
    name: 'forgets what commands came to when the leader changes',
    edits: [
      {
        file: 'store/tables/node-deduplication.ts',
        find: '  #heard(peer: string): Origin {\n',
        replace: `  forget(): void {
    for (const origin of this.#origins.values())
      for (const segment of origin.segments.values()) this.#drop(origin, segment)
  }

  #heard(peer: string): Origin {
`,
      },
      {
        file: 'store/apply/apply.ts',
        find: '        this.#logTime = Math.max(',
        replace: `        if (step.entry.term !== this.#lastAppliedTerm) this.#origins.forget()
        this.#logTime = Math.max(`,
      },
    ],
    focus: under(['leaders of an earlier version', 'transfer', 'depose', 'heal links'], {
      delay: { least: 5, most: 15 },
    }),
  },
  one(
    'decides a write of a session again that came again',
    'store/tables/sessions.ts',
    'if (outcome !== undefined) return { ...outcome, replayed: true }',
    '',
  ),
  one(
    'decides a write again that came again under its idempotency key',
    'store/tables/idempotency.ts',
    'return { ...found.outcome, replayed: true }',
    'return undefined',
    under(['crash', 'slow disk'], { stubborn: { session: 0, key: 2 } }),
  ),
  {
    name: 'sends snapshots without sessions and idempotency keys',
    edits: [
      {
        file: 'store/rows/row-hash.ts',
        find: 'export function hashRow(key: Uint8Array, value: Uint8Array): RowHash {\n',
        replace: `export function hashRow(key: Uint8Array, value: Uint8Array): RowHash {
  if (key[0] === 0x06 || key[0] === 0x07) return [0, 0, 0, 0]
`,
      },
      {
        file: 'store/snapshots/snapshot.ts',
        find: '      for (const [key, value] of page) {\n',
        replace: `      for (const [key, value] of page) {
        if (key[0] === 0x06 || key[0] === 0x07) continue
`,
      },
    ],
  },
  one(
    'takes a refusal by one who does not lead for the last word',
    'node/replica/pending-proposals.ts',
    "    if (code !== 'no-leader') pending.after = after\n",
    "    if (code === 'no-leader') return this.#refuse(pending, code)\n    pending.after = after\n",
  ),
  one(
    'says of a command that left once that it has no effect',
    'node/replica/pending-proposals.ts',
    `  return pending.attempts.length > 0
    ? new TrivetError(`,
    `  return pending.attempts.length > 1
    ? new TrivetError(`,
  ),
  // ── programs ───────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'trusts the queue of programs instead of conditions',
    'service/programs/evaluation.ts',
    'for (const [name, seen] of reads) expected.push(keys.expect(name, seen))',
    '',
    withPrograms,
  ),
  one(
    'lets a program build on effects that have failed',
    'service/programs/working-set.ts',
    "return { type: 'content', key, size, fingerprint, contentType, expires }",
    "return { type: 'exists', key, exists: true }",
    withPrograms,
  ),
  one(
    'answers a read-only program from two revisions',
    'service/programs/working-set.ts',
    'const names = [...this.entries.keys()]',
    'const names = []',
    withPrograms,
  ),
  // ── more than the cluster can take ─────────────────────────────────────────────────────────────────────────────
  {
    name: 'logs copies of what stands in its log',
    edits: [
      {
        file: 'node/replica/pending-proposals.ts',
        find: '    if (pending.attempts.length === 0) {\n      this.#enqueue(pending)',
        replace: '    if (pending.attempts.length >= 0) {\n      this.#enqueue(pending)',
      },
      {
        file: 'node/replica/logged-commands.ts',
        find: 'if (origin === undefined || batch.commands.every(({ number }) => number > origin.highest)) return batch',
        replace: 'if (batch.commands.length > 0) return batch',
      },
    ],
  },
  one(
    'counts no log that has left the memory',
    'raft/log.ts',
    'if (entry.index > this.#appliedIndex) this.#evicted.push(size)',
    'if (entry.index > this.#appliedIndex) this.#unappliedBytes -= size',
    under([], { faultyMs: 500, trial: 'more writes than disks take' }),
  ),
  one(
    'leads on where its entries do not get through',
    'raft/raft.ts',
    'const relief = leadership.relief(this.#now)',
    'const relief = undefined',
    under([], { faultyMs: 500, trial: 'leader on a thin line' }),
  ),
  // ── what expires ───────────────────────────────────────────────────────────────────────────────────────────────
  {
    name: 'expires by the clock of whoever leads',
    edits: [
      {
        file: 'node/participation.ts',
        find: 'new ExpiryKeeper({ replica, now, logger: dependencies.logger })',
        replace: 'new ExpiryKeeper({ replica, now, logger: dependencies.logger, clock: dependencies.clock })',
      },
      {
        file: 'node/maintenance/expiry-keeper.ts',
        find: 'const logTime = replica.logTime()',
        replace: 'const logTime = this.#options.clock()',
      },
      {
        file: 'store/apply/record-commands.ts',
        find: 'if (before.expires === undefined || before.expires > this.#logTime) continue',
        replace: 'if (before.expires === undefined) continue',
      },
    ],
    focus: under(['clock jump'], { ttls: [1000, 60_000] }),
  },
  {
    name: 'hides what has expired by its own clock',
    edits: [
      {
        file: 'node/node.ts',
        find: '    this.#dependencies = dependencies\n',
        replace: '    this.#dependencies = dependencies\n    this.#state.clock = dependencies.clock\n',
      },
      {
        file: 'node/node-state.ts',
        find: '    if (item === undefined || !isExpired(item, leaderTime)) return item\n',
        replace:
          '    if (item === undefined || !isExpired(item, this.clock())) return item\n    return undefined\n',
      },
    ],
    focus: under(['clock jump'], { ttls: [1000, 60_000] }),
  },
  one(
    'takes the word of the leader for what has expired, without the log',
    'node/node-state.ts',
    '    if (item === undefined || !isExpired(item, leaderTime)) return item\n',
    '    if (item === undefined || !isExpired(item, leaderTime)) return item\n    return undefined\n',
  ),
  {
    name: 'decides by the clock of each member whether a key has expired',
    edits: [
      {
        file: 'node/participation.ts',
        find: '    state.keepTime(this.#readExpiry)\n',
        replace: '    state.keepTime(this.#readExpiry)\n    replica.machine?.tellTime(dependencies.clock)\n',
      },
      {
        file: 'store/state-machine.ts',
        find: '  get hasExactExpiry(): boolean {',
        replace:
          '  tellTime(clock) {\n    this.#applied.clock = clock\n  }\n\n  get hasExactExpiry(): boolean {',
      },
      {
        file: 'store/apply/apply.ts',
        find: 'return expiryCutoff({ version: this.#commandVersion, logTime: this.#logTime })',
        replace:
          'return expiryCutoff({ version: this.#commandVersion, logTime: this.clock?.() ?? this.#logTime })',
      },
    ],
  },
  one(
    'expires what was renewed after it was found due',
    'store/apply/record-commands.ts',
    'if (before.expires === undefined || before.expires > this.#logTime) continue',
    'if (before.expires === undefined) continue',
    under(['transfer'], { ttls: [10, 40, 200], keys: ['a', 'b', 'c'], delay: { least: 5, most: 15 } }),
  ),
  one(
    'leaves what is renewed to expire when it was to before',
    'store/apply/changes.ts',
    'if (before?.expires === after?.expires && before?.revision === after?.revision) return',
    'if (before?.revision === after?.revision) return',
  ),
  one(
    'forgets the keys of a lease when it restarts',
    'store/tables/leases.ts',
    'this.#attach(name, { lease, revision, size })',
    '',
    under(['clean restart'], { leases: true, clients: 1 }),
  ),
  one(
    'judges a quota before the write instead of after it',
    'store/apply/quotas.ts',
    'store.bytes + bytes > maxBytes',
    'store.bytes > maxBytes',
    under(['transfer'], { leases: true, clients: 1 }),
  ),
  // ── members ────────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'changes its members twice at once',
    'raft/leadership.ts',
    'return this.#committedInTerm && this.#log.configuration.index <= this.#log.commitIndex',
    'return this.#committedInTerm',
    under(['changes in a hurry'], { spares: 2 }),
  ),
  one(
    'changes its members before it has committed in its term',
    'raft/leadership.ts',
    'return this.#committedInTerm && this.#log.configuration.index <= this.#log.commitIndex',
    'return this.#log.configuration.index <= this.#log.commitIndex',
    under(['changes in a hurry', 'transfer', 'crash'], { spares: 2 }),
  ),
  one(
    'keeps a configuration whose entry was replaced',
    'raft/log.ts',
    'this.#configurations = this.#configurations.filter((at) => at.index < index)',
    '',
    under(['add member', 'remove member', 'depose', 'heal links'], {
      nodes: 5,
      spares: 2,
      betweenFaultsMs: 60,
    }),
  ),
  // ── time ───────────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'follows the clocks wherever they are set',
    'node/members/agreed-time.ts',
    'const max = at < this.#settlesAt ? Number.POSITIVE_INFINITY : passed * correction',
    'const max = Number.POSITIVE_INFINITY',
  ),
  one(
    "founds a cluster by the founder's clock alone",
    'node/members/founding.ts',
    'return options.clock() + (medianOf([0, ...offsets]) ?? 0)',
    'return options.clock()',
    under([], { founderAhead: 3_600_000, roughStart: false }),
  ),
  // ── read replicas ──────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'promotes a read replica that has caught up',
    'node/members/membership-keeper.ts',
    'voter || readOnly || ',
    'voter || ',
    under(['add read replica'], { spares: 1, clients: 1, thinkingMs: 150 }),
  ),
  one(
    'forgets that a member is a read replica when it loses its log',
    'node/membership.ts',
    '    ...present,\n',
    '    peer: present.peer,\n    id: present.id,\n',
    under(['add read replica', 'bit flip in log'], { spares: 2, clients: 1, thinkingMs: 150 }),
  ),
  // ── founding ───────────────────────────────────────────────────────────────────────────────────────────────────
  one(
    'takes members that are silent for absent ones',
    'node/members/founding.ts',
    "error instanceof UnansweredError ? 'unanswered' : 'absent'",
    "'absent'",
  ),
  one(
    'records a retry in the audit log again',
    'store/apply/audit.ts',
    ' || outcome.replayed === true',
    '',
    under(['audited actions'], { clients: 1, faultyMs: 1500 }),
  ),
  {
    name: 'founds a cluster on disks that were emptied',
    edits: [
      {
        file: 'node/members/founding.ts',
        find: 'return response.clusterId === undefined\n',
        replace: "return response.clusterId === undefined || options.identity().type === 'empty'\n",
      },
      {
        file: 'node/members/founding.ts',
        find: "if (known.type === 'knows' && known.clusterId !== clusterId) {",
        replace:
          "if (known.type === 'knows' && known.clusterId !== clusterId) continue\n    if (known.type === 'refuses') {",
      },
      {
        file: 'node/members/founding.ts',
        find: 'if (missing.length > 0) {',
        replace: 'if (missing.length > 1) {',
      },
    ],
    focus: under([], { faultyMs: 1000, isDoomed: true }),
  },
]

// Planted bugs in range conditions, deduplication, scripts, overload, expiry, leases and quotas.

import { type Mutant, mutantOf, withFaults, withScripts } from './mutant.ts'

const withRanges = withFaults(['transfer'], {
  keys: ['a', 'b'],
  ttls: [20, 60, 200],
  transactions: true,
  tenants: false,
  clients: 1,
  retryingClients: { session: 2, key: 1 },
})

export const commands: readonly Mutant[] = [
  // ── range conditions ───────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'overlooks a key that was inserted into a checked range',
    'store/apply/range-scan.ts',
    'return metadata.revision <= maxRevision && ++liveKeys <= count',
    'return metadata.revision > maxRevision || ++liveKeys <= count',
    withRanges,
  ),
  mutantOf(
    'counts an expired key in a checked range',
    'store/apply/range-scan.ts',
    'if (isExpired(metadata, expiryCutoff)) return true',
    '',
    withRanges,
  ),

  // ── deduplication ──────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'applies a command twice that came twice',
    'store/apply/apply.ts',
    "if (deduplicationStatus?.type === 'decided') return",
    "if (deduplicationStatus?.type === 'past') return",
    withFaults(['hasty resends', 'transfer', 'break connection', 'weather']),
  ),
  {
    name: 'forgets what commands came to when the leader changes',
    edits: [
      {
        file: 'store/tables/node-deduplication.ts',
        find: '  #requireOrigin(peer: string): OriginNode {\n',
        replace: `  forget(): void {
    for (const origin of this.#origins.values())
      for (const segment of origin.outcomeSegments.values()) this.#dropSegment(origin, segment)
  }

  #requireOrigin(peer: string): OriginNode {
`,
      },
      {
        file: 'store/apply/apply.ts',
        find: '        this.#logTime = Math.max(',
        replace: `        if (step.entry.term !== this.#lastAppliedTerm) this.originNodes.forget()
        this.#logTime = Math.max(`,
      },
    ],
    focus: withFaults(['hasty resends', 'transfer', 'depose', 'heal links'], {
      delay: { min: 5, max: 15 },
    }),
  },
  mutantOf(
    'decides a write of a session again that came again',
    'store/tables/sessions.ts',
    'if (outcome !== undefined) return { ...outcome, replayed: true }',
    '',
  ),
  mutantOf(
    'decides a write again that came again under its idempotency key',
    'store/tables/idempotency.ts',
    'return { ...storedWrite.outcome, replayed: true }',
    'return undefined',
    withFaults(['crash', 'slow disk'], { retryingClients: { session: 0, key: 2 } }),
  ),
  {
    name: 'sends snapshots without sessions and idempotency keys',
    edits: [
      {
        file: 'store/rows/row-hash.ts',
        find: 'export function hashRow(key: Uint8Array, value: Uint8Array, valueSuffix?: Uint8Array): RowHash {\n',
        replace: `export function hashRow(key: Uint8Array, value: Uint8Array, valueSuffix?: Uint8Array): RowHash {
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
  mutantOf(
    'takes a refusal by one who does not lead for the last word',
    'node/writes/pending-proposals.ts',
    "    if (code === 'no-leader') this.#setState(call, 'deferred')\n",
    "    if (code === 'no-leader') this.#refuse(pendingCommand, code)\n",
    withFaults(['transfer', 'slow disk', 'break connection'], {
      betweenFaultsMs: 30,
      delay: { min: 5, max: 15 },
      timeoutsMs: [1500],
    }),
  ),
  mutantOf(
    'says of a command that left once that it has no effect',
    'node/writes/pending-proposals.ts',
    `  return pendingCommand.attempts.length > 0
    ? new TrivetError(`,
    `  return pendingCommand.attempts.length > 1
    ? new TrivetError(`,
  ),
  // ── scripts ────────────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'trusts the queue of programs instead of conditions',
    'service/scripts/evaluation.ts',
    'for (const [keyString, dependency] of readKeys)\n      expectations.push(workingSet.expectationForKey(keyString, dependency))',
    '',
    withScripts,
  ),
  mutantOf(
    'lets a program build on effects that have failed',
    'service/scripts/working-set.ts',
    "return { type: 'content', key, size, fingerprint, contentType, expires }",
    "return { type: 'exists', key, exists: true }",
    withScripts,
  ),
  mutantOf(
    'answers a read-only program from two revisions',
    'service/scripts/working-set.ts',
    'const keyStrings = [...this.keyStates.keys()]',
    'const keyStrings = []',
    withScripts,
  ),
  // ── overload ───────────────────────────────────────────────────────────────────────────────────────────────────
  {
    name: 'logs copies of what stands in its log',
    edits: [
      {
        file: 'node/writes/pending-proposals.ts',
        find: "    if (call.inFlightCount > 0) this.#setState(call, 'in-doubt')",
        replace: "    if (call.inFlightCount > 0) this.#setState(call, 'queued')",
      },
      {
        file: 'node/writes/logged-commands.ts',
        find: 'commandsOfProcess === undefined ||\n      batch.commands.every(({ number }) => number > commandsOfProcess.highestNumber)',
        replace: 'batch.commands.length > 0',
      },
    ],
  },
  mutantOf(
    'counts no log that has left the memory',
    'raft/log.ts',
    'if (entry.index > this.#appliedIndex) this.#evictedSizes.push(entrySize)',
    'if (entry.index > this.#appliedIndex) this.#unappliedBytes -= size',
    withFaults([], { faultPhaseMs: 500, livenessTest: 'more writes than disks take' }),
  ),
  {
    name: 'leads on where its entries do not get through',
    edits: [
      {
        file: 'raft/handover.ts',
        find: 'const forcedSuccessor = leadership.forcedSuccessor(now)',
        replace: 'const forcedSuccessor = undefined',
      },
      // The comparison of links would replace this leader too, but not beside nodes of earlier versions.
      {
        file: 'node/health/link-meter.ts',
        find: 'slowRoundTripMs = 400',
        replace: 'slowRoundTripMs = Infinity',
      },
    ],
    focus: withFaults([], { faultPhaseMs: 500, livenessTest: 'leader on a thin line' }),
  },
  // ── expiry ─────────────────────────────────────────────────────────────────────────────────────────────────────
  {
    name: 'expires by the clock of whoever leads',
    edits: [
      {
        file: 'node/maintenance/expiry-proposer.ts',
        find: 'const logTime = replica.logTime()',
        replace: 'const logTime = this.options.clock.wall()',
      },
      {
        file: 'store/apply/handlers/record-commands.ts',
        find: '!isExpired(before, state.logTime)',
        replace: 'before.expires === undefined',
      },
    ],
    focus: withFaults(['clock jump'], { ttls: [1000, 60_000] }),
  },
  {
    name: 'hides what has expired by its own clock',
    edits: [
      {
        file: 'node/node.ts',
        find: '    this.#dependencies = dependencies\n',
        replace: '    this.#dependencies = dependencies\n    this.#state.clock = dependencies.clock.wall\n',
      },
      {
        file: 'node/node-state.ts',
        find: '    this.#countReads(1)\n',
        replace: `    return this.#readUnexpired((reads) => reads.get(store, key), () => [])
      .then((item) => (item && isExpired(item, this.clock()) ? undefined : item))
`,
      },
    ],
    focus: withFaults(['clock jump'], { ttls: [1000, 60_000] }),
  },
  mutantOf(
    'takes the word of the leader for what has expired, without the log',
    'node/node-state.ts',
    '      result = undefined\n',
    "      if ('revision' in result && 'value' in result) return undefined\n",
  ),
  {
    name: 'decides by the clock of each member whether a key has expired',
    edits: [
      {
        file: 'node/active-node.ts',
        find: '    state.setLeaderClock(this.expiryBeforeReads)\n',
        replace:
          '    state.setLeaderClock(this.expiryBeforeReads)\n    replica.machine?.tellTime(this.#options.clock.wall)\n',
      },
      {
        file: 'store/state-machine.ts',
        find: '  get commandVersion(): number {',
        replace:
          '  tellTime(clock) {\n    this.#appliedState.clock = clock\n  }\n\n  get commandVersion(): number {',
      },
      {
        file: 'store/apply/apply.ts',
        find: 'return expiryCutoff({ version: this.#commandVersion, logTime: this.#logTime })',
        replace:
          'return expiryCutoff({ version: this.#commandVersion, logTime: this.clock?.() ?? this.#logTime })',
      },
    ],
  },
  mutantOf(
    'expires what was renewed after it was found due',
    'store/apply/handlers/record-commands.ts',
    '!isExpired(before, state.logTime)',
    'before.expires === undefined',
    withFaults(['transfer'], { ttls: [10, 40, 200], keys: ['a', 'b', 'c'], delay: { min: 5, max: 15 } }),
  ),
  mutantOf(
    'leaves what is renewed to expire when it was to before',
    'store/apply/changes.ts',
    'if (before?.expires === after?.expires && before?.revision === after?.revision) return',
    'if (before?.revision === after?.revision) return',
  ),
  mutantOf(
    'forgets the keys of a lease when it restarts',
    'store/tables/leases.ts',
    'this.#attach(name, { lease, revision, valueBytes })',
    '',
    withFaults(['clean restart'], { leases: true, clients: 1 }),
  ),
  mutantOf(
    'drops the lease of packed writes',
    'store/model/write-runs.ts',
    'else if (ttl === undefined) add(',
    "else if (ttl === undefined || typeof ttl === 'object') add(",
    withFaults(['transfer'], { leases: true, clients: 1 }),
  ),
  mutantOf(
    'skips a packed delete',
    'store/model/write-runs.ts',
    "if (value === undefined) add({ type: 'delete', store, key })",
    'if (value === undefined) {}',
    withFaults(['transfer'], { batches: true, clients: 1 }),
  ),
  mutantOf(
    'judges a quota before the write instead of after it',
    'store/apply/handlers/quotas.ts',
    'store.bytes + addedBytes > maxBytes',
    'store.bytes > maxBytes',
    withFaults(['transfer'], { leases: true, clients: 1 }),
  ),
  mutantOf(
    'leaves a new key out of the key index',
    'store/apply/key-index.ts',
    'else this.#leaves.set(unflushedRecordOf(name, row))',
    'else if (!this.#leaves.lacks(name)) this.#leaves.set(unflushedRecordOf(name, row))',
    withFaults(['transfer'], { leases: true, clients: 1 }),
  ),
  mutantOf(
    'loads the key index without the unflushed rows',
    'store/apply/key-index.ts',
    'this.#mergeRecords(page, new Set(unflushedNames))',
    'this.#mergeRecords(page, new Set())',
    withFaults(['clean restart'], { leases: true, clients: 1 }),
  ),
]

// Planted bugs in the log on disk, the state and its value files.

import { collecting, type Mutant, mutantOf, withFaults } from './mutant.ts'

export const storage: readonly Mutant[] = [
  // ── write-ahead log ────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'takes what it can read after a restart for durable',
    'store/wal/wal-recovery.ts',
    'return { confirmedEnd, end, cutBytes: trailingSectors.usedBytes }',
    'return { confirmedEnd: end, end, cutBytes: trailingSectors.usedBytes }',
    withFaults(['failed sync', 'power loss']),
  ),
  mutantOf(
    'syncs again after a sync that failed',
    'store/wal/wal-writer.ts',
    'await this.#file.write(this.#appendOffset, bytes)',
    'await this.#file.write(this.#appendOffset, bytes).catch(() => this.#file.sync())',
    withFaults(['failed sync', 'power loss']),
  ),
  mutantOf(
    'never syncs the log',
    'store/wal/wal-writer.ts',
    "{ access: 'create', durable: true }",
    "{ access: 'create', durable: false }",
  ),
  mutantOf(
    'never syncs the directory of the log',
    'store/wal/wal-writer.ts',
    '    await disk.syncDirectory(directory)\n',
    '',
  ),
  mutantOf(
    'accepts a torn tail',
    'store/wal/wal-recovery.ts',
    'if (!isBodyIntact(buffer, start, address, header)) return undefined',
    '',
    withFaults(['failed write', 'crash within a disk call']),
  ),
  {
    name: 'cuts damage like a torn tail',
    edits: [
      {
        file: 'store/wal/wal-recovery.ts',
        find: 'if (Math.max(confirmedEnd, trailingSectors.highestDurableOffset) > end) {',
        replace: 'if (trailingSectors.highestDurableOffset < 0) {',
      },
      {
        file: 'store/wal/wal-recovery.ts',
        find: `      if (batch === undefined || offset + batch.bytes > to) {
        throw corruptLogError(errorLocation, 'a synced batch cannot be read')
      }`,
        replace: '      if (batch === undefined || offset + batch.bytes > to) return',
      },
    ],
    focus: withFaults(['bit flip in log', 'hung state'], {
      nodes: 5,
      thinkTimeMs: 5,
      faultPhaseMs: 1000,
      segmentBytes: 2 ** 18,
      delay: { min: 0, max: 1 },
    }),
  },
  mutantOf(
    'takes a torn tail for damage',
    'store/wal/wal-recovery.ts',
    'if (Math.max(confirmedEnd, trailingSectors.highestDurableOffset) > end) {',
    'if (Math.max(confirmedEnd, trailingSectors.highestDurableOffset) > end || trailingSectors.usedBytes > 0) {',
    withFaults(['failed write', 'crash within a disk call']),
  ),
  mutantOf(
    'loses term and vote with the segment that had them',
    'store/wal/wal.ts',
    'hardState: this.#state.hardState,',
    'hardState: this.recovered.hardState,',
  ),
  mutantOf(
    'compacts the log and forgets its configurations',
    'store/wal/wal.ts',
    'const configuration = this.#state.configurationAt(index)',
    'const { configuration } = this.#state.base',
  ),
  // ── the state ──────────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'writes the applied index in a batch of its own',
    'store/engine/writer.ts',
    'await writeBatch(database, rows.concat(localRows, metaRow, batchNumberRow), this.#clock)',
    `await writeBatch(database, rows, this.#clock)
      await writeBatch(database, [...localRows, metaRow, batchNumberRow], this.#clock)`,
  ),
  mutantOf(
    'writes the state unsynced',
    'store/engine/level.ts',
    'const syncWriteOptions = { sync: true }',
    'const syncWriteOptions = { sync: false }',
  ),
  mutantOf(
    'serves a state whose rows nobody has checked',
    'node/repair/state-supervisor.ts',
    'void this.#verifyAndServe(machine)',
    'this.#startServing(machine)',
    withFaults(['lost or stale row']),
  ),
  mutantOf(
    'lets the old state go before the log names the new one',
    'node/storage/storage.ts',
    `    await this.#installBase(newBase)
    await this.logAndState?.machine.close()
`,
    `    await this.logAndState?.machine.close()
    await this.stateDirectories.removeUnneeded((name) => name === newBase.directory)
    await this.#installBase(newBase)
`,
  ),
  mutantOf(
    'writes a batch of LevelDB beside an open snapshot',
    'store/engine/read-write-lock.ts',
    `if (this.isFree) this.#activeReadCount += 1
    else await waitInQueue(this.#waitingReads)`,
    'this.#activeReadCount += 1',
  ),
  // ── value files ─────────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'never syncs a value file',
    'store/values/value-files.ts',
    '    await handle.sync()\n',
    '',
    withFaults(['power loss', 'crash at a value file'], collecting),
  ),
  mutantOf(
    'writes a pointer while its value file is being synced',
    'store/values/value-files.ts',
    'await handle.sync()',
    'void handle.sync().catch(() => {})',
    withFaults(['hung state', 'power loss'], collecting),
  ),
  mutantOf(
    'never syncs the name of a value file',
    'store/values/value-files.ts',
    'if (isNew) await this.#disk.syncDirectory(this.#directory)',
    '',
    withFaults(['power loss', 'crash at a value file'], collecting),
  ),
  mutantOf(
    'syncs a value file again after a sync that failed',
    'store/values/value-files.ts',
    'await handle.sync()',
    'await handle.sync().catch(() => handle.sync())',
    withFaults(['failed value file', 'power loss'], collecting),
  ),
  mutantOf(
    'removes a value file before LevelDB has forgotten it',
    'store/values/value-level.ts',
    '    await this.#database.write([{ key: valueFileKey(file), value: undefined }], this.#options.clock)\n    await this.#files.remove(file)',
    '    await this.#files.remove(file)\n    await this.#database.write([{ key: valueFileKey(file), value: undefined }], this.#options.clock)',
    withFaults(['crash at a value file', 'failed LevelDB'], collecting),
  ),
  mutantOf(
    'removes a value file without moving the rows that are needed',
    'store/values/value-sweeper.ts',
    'await moveToCurrentFile(rowGroup)',
    '',
    withFaults(['power loss', 'crash at a value file'], collecting),
  ),
  mutantOf(
    'moves a row of a value file that was replaced meanwhile',
    'store/values/value-level.ts',
    'const key = this.#findKeyPointingTo(row)',
    'const { key } = row',
    withFaults(['crash'], {
      values: { largeBytes: 32, fullBytes: 256 },
      overlayBytes: 1,
      keys: [...'abcdefgh'],
    }),
  ),
  mutantOf(
    'collects rows of value files that the history needs',
    'store/values/value-level.ts',
    'return this.#keyPointsAt(watchLogKey, location) ? watchLogKey : undefined',
    'return undefined',
    withFaults(['power loss', 'crash at a value file'], collecting),
  ),
  mutantOf(
    'answers a past read from the last change instead of the first',
    'store/history/key-changes.ts',
    'const change = await firstChangeAfter(view, key, revision)',
    'const change = await lastChangeAfter(view, key, revision)',
    withFaults([], { past: true }),
  ),
  mutantOf(
    'leaves deletes out of the index of the past',
    'store/history/timeline.ts',
    "if (type !== 'set' || n !== 1 || !last) return true",
    'if (n !== 1 || !last) return true',
    withFaults([], { past: true }),
  ),
  mutantOf(
    'answers a past read whose changes were trimmed',
    'store/history/histories.ts',
    'header.since = Math.max(header.since, trimResult.lastRemovedChunk.revision)',
    '',
    withFaults([], { past: true }),
  ),
  mutantOf(
    'collects rows of value files that a past read needs',
    'store/values/value-level.ts',
    'if (this.#keyPointsAt(historyKey, location)) return historyKey',
    '',
    withFaults([], { ...collecting, past: true }),
  ),
  mutantOf(
    'collects value files after a write has failed',
    'store/values/value-level.ts',
    'new Mutex({ poisonOnFailure: true })',
    'new Mutex()',
    withFaults(['failed LevelDB', 'slow disk'], collecting),
  ),
  // ── garbled entries ─────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'accepts an append with a garbled entry',
    'node/replica/append-filter.ts',
    'message.entries.every(isEntryIntact)',
    'true',
    withFaults(['bit flip in a sent entry']),
  ),
  mutantOf(
    'saves a garbled entry',
    'store/wal/wal-encoder.ts',
    'this.#checkEntries(start + batchHeaderBytes, bodyBytes)',
    '',
    withFaults(['bit flip before a save', 'crash']),
  ),
  mutantOf(
    'applies a garbled entry',
    'node/replica/disk-actions.ts',
    'requireIntactEntries(action.entries)',
    '',
    withFaults(['bit flip before an apply']),
  ),
  mutantOf(
    'serves a disputed state',
    'node/repair/state-supervisor.ts',
    'return this.#divergence.isDisputed',
    'return false',
    withFaults(['garbled entry', 'isolate'], {
      clients: 1,
      thinkTimeMs: 150,
      faultPhaseMs: 9000,
      betweenFaultsMs: 3000,
    }),
  ),
  // ── unhealthy disks ─────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'leads on with a sick disk',
    'node/health/speed-monitor.ts',
    'this.#transferToFasterVoter(symptom)',
    'return',
    withFaults([], { faultPhaseMs: 500, livenessTest: 'leader with a sick disk' }),
  ),
  mutantOf(
    'leads on with slow links',
    'node/health/speed-monitor.ts',
    ' ?? this.#leaderLinkSymptom()',
    '',
    withFaults([], {
      faultPhaseMs: 500,
      clients: 1,
      thinkTimeMs: 150,
      livenessTest: 'leader with little bandwidth',
    }),
  ),
]

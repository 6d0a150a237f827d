// The leader's queue of scripts (`safety.md`, rule 30). It intercepts each `evaluate` command on its way into
// the log, and has the script evaluated. It then logs the script's writes (its write set) under the same
// command id.
//
// A script starts when the log has no unapplied write of its keys. The script locks these keys, so other
// writes of them are deferred until its write set is ready. The deferred writes then go before the next
// script, so neither scripts nor writes starve. Scripts that share keys are evaluated as one group.
//
// Another node may ask to lock keys while it evaluates a script itself. Such a key lock
// (`store/model/key-locks.ts`) is queued like a script.
//
// The queue only avoids conflicts, and safety does not depend on it. Each write set states what its script
// expects the state to be, and apply checks those expectations.

import type { Log } from '../../raft/log.ts'
import type { Clock } from '../../runtime/clock.ts'
import {
  canGrowState,
  commandVersionOf,
  decodeCommand,
  encodeCommand,
  isEvaluateCommand,
  isMultiKeyWrite,
} from '../../store/commands/commands.ts'
import { encodeValidated } from '../../store/commands/validation.ts'
import type { Command, CommandBatch, NumberedCommand } from '../../store/model/commands.ts'
import { featureVersions } from '../../store/model/features.ts'
import {
  type KeyLockRequest,
  keyLockRequestOf,
  mayBeKeyLock,
  noOpForAcceptedKeyLock,
} from '../../store/model/key-locks.ts'
import { keysNamedBy, MarkedKeys } from '../../store/model/overlap.ts'
import type { EvaluateCommand, WriteSetCommand } from '../../store/model/scripts.ts'
import type { EncodedWriteSet, ScriptEvaluationStarter, WrittenLockNames } from '../node-api.ts'
import { ScriptGrouper } from './script-groups.ts'
import { keyLockName, lockNamesWrittenBy, matchesWrittenKeyHash, storeLockName } from './script-names.ts'

export type ScriptQueueOptions = {
  readonly log: Pick<Log, 'lastIndex' | 'appliedIndex'>
  /** The functions that can run scripts for this leader. The queue uses the first one. */
  readonly evaluators: ReadonlySet<ScriptEvaluationStarter>
  /** Whether the leader currently refuses commands that enlarge the state, because the disks are full. */
  readonly areDisksFull: () => boolean
  /** Returns the timestamp that a log entry would get now. */
  readonly logTime: () => number
  readonly clock: Clock
}

/**
 * Encodes the writes that a script has produced, or returns undefined if they may not enter the log. This
 * runs on the thread that evaluated the script, because encoding 50,000 writes takes a tenth of a second.
 */
export function encodeWriteSet(writeSet: WriteSetCommand | undefined): EncodedWriteSet | undefined {
  if (writeSet === undefined) return undefined
  const bytes = encodeValidated(writeSet, featureVersions.scripts)
  if (!(bytes instanceof Uint8Array)) return undefined
  return { bytes, ...lockNamesWrittenBy(writeSet), isGrowing: canGrowState(writeSet) }
}

/**
 * The process of a node that has sent commands to this queue. `incarnation` is the number of the process's
 * start. `queuedNumbers` are the sequence numbers of its queued commands, and `answeredUpToNumber` is the
 * number up to which it awaits no more results.
 */
type CommandOrigin = {
  readonly peer: string
  readonly incarnation: number
  answeredUpToNumber: number
  readonly queuedNumbers: Set<number>
}

/**
 * A command in the queue. `arrivalBytes` is its size on arrival, before a script's writes replace its bytes.
 */
type QueuedCommand = NumberedCommand & { readonly origin: CommandOrigin; readonly arrivalBytes: number }

/** Commands that enter the log in order, with the names of the keys and stores that they write. */
type QueuedWrites = WrittenLockNames & {
  readonly commands: QueuedCommand[]
  readonly onApplied?: () => void
  /** Set while these writes wait for a script, if later writes of their batch may wait for them. */
  deferredBatch?: DeferredBatch | undefined
}

/**
 * The writes of one batch that wait. `laterWrites` overlap an earlier write that waits, and must not overtake
 * it (rule 16). They enter the log when no write of the batch waits for a script any more.
 */
type DeferredBatch = {
  readonly keys: MarkedKeys
  readonly laterWrites: QueuedWrites[]
  lockedOutCount: number
}

type Script = {
  readonly queuedCommand: QueuedCommand
  readonly command: EvaluateCommand | Extract<KeyLockRequest, { type: 'hold' }>
  readonly storeLockName: string
  /**
   * The strings that identify the script's keys in the lock table. A script that needs sole access to its
   * store has only the store's name.
   */
  readonly lockNames: readonly string[]
  /** The writes that wait for the script's key locks. */
  readonly deferredWrites: QueuedWrites[]
  group: ScriptGroup | undefined
  /** Whether the script waits for other scripts. */
  waitsForOtherScripts: boolean
}

/**
 * Scripts that are evaluated together. A group that runs for longer than its `holdMs` is overdue, and loses
 * the locks on its keys.
 */
type ScriptGroup = {
  readonly scripts: Script[]
  /**
   * Runs the group's scripts. Undefined if another node only locks the keys here, and runs the script itself.
   */
  readonly evaluator: ScriptEvaluationStarter | undefined
  readonly overdueAt: number
  isOverdue: boolean
}

/**
 * After a script has arrived, all commands pass through this queue for this many milliseconds, so that the
 * queue knows their keys when the next script comes. At other times commands bypass the queue, which is
 * cheaper.
 */
const keyTrackingAfterScriptMs = 1000

const declinedScriptCommand = Uint8Array.from(
  encodeCommand({
    type: 'evaluate',
    token: '',
    store: '',
    keys: [],
    holdMs: 0,
    isExclusive: false,
    request: new Uint8Array(),
  }),
)

const lockAcceptedCommand = Uint8Array.from(encodeCommand(noOpForAcceptedKeyLock))

export class ScriptQueue {
  readonly #options: ScriptQueueOptions
  readonly #origins = new Map<string, CommandOrigin>()
  /** The scripts that wait or are being evaluated, in the order of their arrival. */
  readonly #scripts = new Set<Script>()
  readonly #groups = new Map<number, ScriptGroup>()
  /** For each locked key or store, the script that holds the lock. */
  readonly #lockHolders = new Map<string, Script>()
  /**
   * The scripts for which other writes are waiting, each with the time at which the first of those writes
   * began to wait.
   */
  readonly #scriptsBlockingWrites = new Map<Script, number>()
  readonly #readyWrites = new Set<QueuedWrites>()
  /** The writes that are in the log but not applied, each with the index of its last entry. */
  readonly #loggedWrites = new Map<QueuedWrites, number>()
  /** For each key or store, the latest writes to it that are ready for the log or logged, but not applied. */
  readonly #unappliedWritesByName = new Map<string, QueuedWrites>()
  /** The unapplied writes that have so many keys that the queue tracks only hashes of the keys. */
  readonly #unappliedWritesTrackedByHash = new Set<QueuedWrites>()
  /**
   * The log entries up to this index bypassed the queue, so the queue does not know their keys. No script
   * starts until they are applied.
   */
  #lastIndexThatBypassedQueue = 0
  #keyTrackingEndsAt = Number.NEGATIVE_INFINITY
  /** True if a waiting script may have become able to start. */
  #shouldCheckWaitingScripts = false
  #lastGroupId = 0
  #queuedBytes = 0
  #maxCommandVersion = 0

  constructor(options: ScriptQueueOptions) {
    this.#options = options
  }

  /**
   * The total size of the queued commands, in bytes. The writes that scripts produce are left out, because
   * they count against the memory budget.
   */
  get bytes(): number {
    return this.#queuedBytes
  }

  /** An upper bound of the command versions in this queue. */
  get maxCommandVersion(): number {
    return this.#maxCommandVersion
  }

  get isEmpty(): boolean {
    return this.#scripts.size === 0 && this.#readyWrites.size === 0
  }

  get hasWritesReadyForLog(): boolean {
    return this.#readyWrites.size > 0
  }

  /** Returns the batch without the commands that are in this queue. */
  removeQueuedFrom(batch: CommandBatch): CommandBatch {
    const queuedNumbers = this.isEmpty ? undefined : this.#origins.get(originName(batch))?.queuedNumbers
    if (queuedNumbers === undefined) return batch
    return { ...batch, commands: batch.commands.filter(({ number }) => !queuedNumbers.has(number)) }
  }

  /**
   * Queues validated commands. Returns false if they bypass the queue, in which case the caller must propose
   * them now.
   */
  accept(batches: readonly CommandBatch[]): boolean {
    const now = this.#options.clock.monotonic()
    const isTrackingKeys = !this.isEmpty || now < this.#keyTrackingEndsAt
    const hasScript = batches.some(({ commands }) =>
      commands.some(({ bytes }) => isEvaluateCommand(bytes) || mayBeKeyLock(bytes)),
    )
    if (!isTrackingKeys && !hasScript) return false
    if (!isTrackingKeys) {
      this.#lastIndexThatBypassedQueue = this.#options.log.lastIndex
      this.#origins.clear()
    }
    if (hasScript) this.#keyTrackingEndsAt = now + keyTrackingAfterScriptMs
    for (const batch of batches) {
      const origin = this.#originOf(batch)
      // Writes of single keys keep their order anyway, because those of one key wait for the same script.
      const deferredBatch = batch.commands.some(({ bytes }) => isMultiKeyWrite(bytes))
        ? { keys: new MarkedKeys(), laterWrites: [], lockedOutCount: 0 }
        : undefined
      for (const { number, bytes } of batch.commands) {
        if (!origin.queuedNumbers.has(number))
          this.#add({ origin, number, bytes, arrivalBytes: bytes.length }, deferredBatch)
      }
    }
    return true
  }

  /** Passes about `maxBytes` of the commands that are ready to `propose`, which appends them to the log. */
  flush(maxBytes: number, propose: (batches: readonly CommandBatch[]) => void): void {
    const batches: (CommandBatch & { readonly commands: NumberedCommand[] })[] = []
    const flushedWrites: QueuedWrites[] = []
    let bytes = 0
    for (const writes of this.#readyWrites) {
      const { commands } = writes
      for (let nextCommand = commands[0]; nextCommand !== undefined; nextCommand = commands[0]) {
        if (bytes > 0 && bytes + nextCommand.bytes.length > maxBytes) break
        bytes += nextCommand.bytes.length
        commands.shift()
        this.#dequeue(nextCommand)
        const { peer, incarnation, answeredUpToNumber: acked } = nextCommand.origin
        const lastBatch = batches.at(-1)
        if (lastBatch?.peer === peer && lastBatch.incarnation === incarnation)
          lastBatch.commands.push(nextCommand)
        else batches.push({ peer, incarnation, acked, commands: [nextCommand] })
      }
      if (commands.length > 0) break
      this.#readyWrites.delete(writes)
      flushedWrites.push(writes)
    }
    propose(batches)
    for (const writes of flushedWrites) this.#loggedWrites.set(writes, this.#options.log.lastIndex)
  }

  /**
   * Starts the scripts that can start, and releases overdue locks. Call this after commands were accepted or
   * applied, and at every tick.
   */
  advance(): void {
    const { log, clock, evaluators } = this.#options
    for (const [writes, index] of this.#loggedWrites) {
      if (index > log.appliedIndex) break
      this.#loggedWrites.delete(writes)
      if (this.#unappliedWritesTrackedByHash.delete(writes)) this.#shouldCheckWaitingScripts = true
      for (const name of writes.lockNames) {
        if (this.#unappliedWritesByName.get(name) !== writes) continue
        this.#unappliedWritesByName.delete(name)
        this.#shouldCheckWaitingScripts ||= this.#lockHolders.has(name)
      }
      writes.onApplied?.()
    }
    if (this.#scripts.size === 0) return
    const now = clock.monotonic()
    for (const [id, group] of this.#groups) {
      if (group.evaluator === undefined) {
        if (now >= group.overdueAt) this.#endKeyLock(id, group)
      } else if (!evaluators.has(group.evaluator)) void this.finish(id, [])
      else if (!group.isOverdue && now >= group.overdueAt) this.#unlockOverdueGroup(group)
    }
    // Release the writes that have waited too long for a script which is itself still waiting for other
    // scripts. Otherwise these writes would be blocked for as long as all earlier scripts run.
    for (const [script, since] of this.#scriptsBlockingWrites) {
      if (script.waitsForOtherScripts && script.group === undefined && now >= since + script.command.holdMs)
        this.#releaseDeferredWrites(script)
    }
    if (!this.#shouldCheckWaitingScripts || log.appliedIndex < this.#lastIndexThatBypassedQueue) return
    this.#shouldCheckWaitingScripts = false
    for (const scripts of this.#startableGroups()) this.#startGroup(scripts)
  }

  /**
   * Queues the writes that a group of scripts has produced for the log, and releases the group's locks (see
   * `NodeApi.finishEvaluation`).
   */
  finish(id: number, results: readonly (EncodedWriteSet | undefined)[]): Promise<void> {
    const group = this.#groups.get(id)
    if (group === undefined) return Promise.resolve()
    this.#groups.delete(id)
    this.#shouldCheckWaitingScripts = true
    const { promise, resolve } = Promise.withResolvers<void>()
    const lockNames: string[] = []
    const keyHashes: Int32Array[] = []
    const commands = group.scripts.slice(0, results.length).map((script, at) => {
      const writeSet = results[at]
      this.#scripts.delete(script)
      if (writeSet === undefined || (writeSet.isGrowing && this.#options.areDisksFull()))
        return { ...script.queuedCommand, bytes: declinedScriptCommand }
      for (const name of writeSet.lockNames) lockNames.push(name)
      keyHashes.push(...writeSet.keyHashes)
      return { ...script.queuedCommand, bytes: writeSet.bytes }
    })
    // A script may write keys that it has not declared, and that its group has therefore not locked. If
    // another script has locked such a key, this group's writes must wait for that script.
    const groupLockNames = new Set(
      group.isOverdue
        ? []
        : group.scripts.flatMap(({ storeLockName: lockNameOfStore, lockNames }) => [
            lockNameOfStore,
            ...lockNames,
          ]),
    )
    const isExclusive = !group.isOverdue && group.scripts[0]?.command.isExclusive === true
    const writes = { commands, lockNames, keyHashes, onApplied: resolve }
    const unlockedNames = isExclusive
      ? []
      : this.#possiblyLockedNames(writes).filter((name) => !groupLockNames.has(name))
    if (commands.length === 0) resolve()
    else this.#queueWrites(writes, unlockedNames)
    for (const script of group.scripts) {
      script.group = undefined
      this.#releaseLocks(script)
    }
    return promise
  }

  /**
   * Empties the queue, because this node no longer leads. The originating nodes then ask the next leader
   * about their commands.
   */
  clear(): void {
    const deferredWrites = [...this.#scripts].flatMap((script) => script.deferredWrites)
    for (const { onApplied } of [...deferredWrites, ...this.#readyWrites, ...this.#loggedWrites.keys()])
      onApplied?.()
    const collections = [
      this.#origins,
      this.#scripts,
      this.#groups,
      this.#lockHolders,
      this.#scriptsBlockingWrites,
      this.#readyWrites,
      this.#loggedWrites,
      this.#unappliedWritesByName,
      this.#unappliedWritesTrackedByHash,
    ]
    for (const collection of collections) collection.clear()
    this.#keyTrackingEndsAt = Number.NEGATIVE_INFINITY
    this.#queuedBytes = 0
  }

  #originOf(batch: CommandBatch): CommandOrigin {
    const { peer, incarnation, acked } = batch
    const origin = this.#origins.get(originName(batch)) ?? {
      peer,
      incarnation,
      answeredUpToNumber: acked,
      queuedNumbers: new Set(),
    }
    this.#origins.set(originName(batch), origin)
    origin.answeredUpToNumber = Math.max(origin.answeredUpToNumber, acked)
    return origin
  }

  #add(queuedCommand: QueuedCommand, deferredBatch: DeferredBatch | undefined): void {
    queuedCommand.origin.queuedNumbers.add(queuedCommand.number)
    this.#queuedBytes += queuedCommand.arrivalBytes
    this.#maxCommandVersion = Math.max(
      this.isEmpty ? 0 : this.#maxCommandVersion,
      commandVersionOf(queuedCommand.bytes) ?? 0,
    )
    const decodedCommand = decodeCommand(queuedCommand.bytes)
    const command = keyLockRequestOf(decodedCommand) ?? decodedCommand
    if (command.type === 'release') {
      this.#acceptRelease(queuedCommand, command)
      return
    }
    if (command.type !== 'evaluate' && command.type !== 'hold') {
      this.#addWrite(queuedCommand, command, deferredBatch)
      return
    }
    const lockNameOfStore = storeLockName(command.store, command.token)
    const lockNames = command.isExclusive
      ? [lockNameOfStore]
      : command.keys.map((key) => keyLockName(lockNameOfStore, key))
    const script: Script = {
      queuedCommand,
      command,
      storeLockName: lockNameOfStore,
      lockNames,
      deferredWrites: [],
      group: undefined,
      waitsForOtherScripts: false,
    }
    this.#scripts.add(script)
    this.#lockKeys(script)
    this.#shouldCheckWaitingScripts = true
  }

  #addWrite(queuedCommand: QueuedCommand, command: Command, batch: DeferredBatch | undefined): void {
    const writes: QueuedWrites = { commands: [queuedCommand], ...lockNamesWrittenBy(command) }
    if (batch !== undefined && batch.lockedOutCount > 0 && batch.keys.overlaps(keysNamedBy(command)))
      batch.laterWrites.push(writes)
    else {
      this.#queueWrites(writes, this.#possiblyLockedNames(writes))
      if (batch === undefined || this.#readyWrites.has(writes)) return
      writes.deferredBatch = batch
      batch.lockedOutCount++
    }
    batch.keys.add(keysNamedBy(command))
  }

  #acceptRelease(
    queuedCommand: QueuedCommand,
    { id, count }: Extract<KeyLockRequest, { type: 'release' }>,
  ): void {
    const commandNumberOf = ({ commands: [first] }: QueuedWrites) =>
      first?.origin === queuedCommand.origin ? first.number : -1
    const isFromLockOwner = (writes: QueuedWrites) => commandNumberOf(writes) >= queuedCommand.number - count
    for (const [number, group] of this.#groups) {
      const [lockRequest] = group.scripts
      if (lockRequest?.command.type !== 'hold' || lockRequest.command.id !== id) continue
      const lockOwnerWrites: QueuedWrites[] = []
      // Collect the writes of the node that holds this lock. They may wait behind the lock itself, or behind
      // a script that has not started yet.
      for (const { deferredWrites } of [...this.#scriptsBlockingWrites.keys()].filter(
        (script) => script === lockRequest || script.group === undefined,
      ))
        for (const writes of deferredWrites.splice(0))
          (isFromLockOwner(writes) ? lockOwnerWrites : deferredWrites).push(writes)
      for (const writes of lockOwnerWrites.sort(
        (one, other) => commandNumberOf(one) - commandNumberOf(other),
      ))
        this.#queueWrites(writes, [])
      this.#endKeyLock(number, group)
    }
    this.#queueLockAcceptance(queuedCommand)
  }

  #endKeyLock(id: number, { scripts }: ScriptGroup): void {
    this.#groups.delete(id)
    this.#shouldCheckWaitingScripts = true
    for (const lockRequest of scripts) {
      this.#scripts.delete(lockRequest)
      this.#releaseLocks(lockRequest)
    }
  }

  #queueLockAcceptance(queuedCommand: QueuedCommand): void {
    this.#queueWrites(
      { commands: [{ ...queuedCommand, bytes: lockAcceptedCommand }], lockNames: [], keyHashes: [] },
      [],
    )
  }

  #dequeue({ origin, number, arrivalBytes }: QueuedCommand): void {
    origin.queuedNumbers.delete(number)
    this.#queuedBytes -= arrivalBytes
  }

  /**
   * The keys and stores that these writes touch, for looking them up in the lock table. If the writes have
   * only hashes of their keys, the list has the locked keys that match a hash.
   */
  #possiblyLockedNames(writes: QueuedWrites): readonly string[] {
    if (writes.keyHashes.length === 0) return writes.lockNames
    return [...this.#lockHolders.keys()]
      .filter((name) => matchesWrittenKeyHash(writes, name))
      .concat(writes.lockNames)
  }

  #hasUnappliedWrite(name: string): boolean {
    for (const writes of this.#unappliedWritesTrackedByHash)
      if (matchesWrittenKeyHash(writes, name)) return true
    return this.#unappliedWritesByName.has(name)
  }

  /**
   * Queues writes for the log. If a script has locked one of `names`, the writes wait until that script
   * releases its locks. They then go ahead even if another script has locked their keys, so that they cannot
   * starve.
   */
  #queueWrites(writes: QueuedWrites, lockNames: readonly string[]): void {
    for (const name of lockNames) {
      const lockHolder = this.#lockHolders.get(name)
      if (lockHolder === undefined) continue
      lockHolder.deferredWrites.push(writes)
      if (lockHolder.deferredWrites.length === 1)
        this.#scriptsBlockingWrites.set(lockHolder, this.#options.clock.monotonic())
      return
    }
    this.#readyWrites.add(writes)
    if (writes.keyHashes.length > 0) this.#unappliedWritesTrackedByHash.add(writes)
    for (const name of writes.lockNames) this.#unappliedWritesByName.set(name, writes)
    const { deferredBatch } = writes
    writes.deferredBatch = undefined
    if (deferredBatch === undefined || --deferredBatch.lockedOutCount > 0) return
    for (const laterWrites of deferredBatch.laterWrites.splice(0)) this.#queueWrites(laterWrites, [])
  }

  #lockKeys(script: Script): void {
    for (const name of script.lockNames) if (!this.#lockHolders.has(name)) this.#lockHolders.set(name, script)
  }

  #releaseLocks(script: Script): void {
    for (const name of script.lockNames)
      if (this.#lockHolders.get(name) === script) this.#lockHolders.delete(name)
    this.#releaseDeferredWrites(script)
  }

  #releaseDeferredWrites(script: Script): void {
    this.#scriptsBlockingWrites.delete(script)
    for (const writes of script.deferredWrites.splice(0)) this.#queueWrites(writes, [])
  }

  /**
   * Releases the key locks of a group of scripts that runs too long. The scripts from the first one with a
   * different token onwards leave the group, and are evaluated again in a new group. So one token's slow
   * script delays other tokens only briefly.
   */
  #unlockOverdueGroup(group: ScriptGroup): void {
    const { scripts } = group
    group.isOverdue = true
    this.#shouldCheckWaitingScripts = true
    for (const script of scripts) this.#releaseLocks(script)
    const firstOtherTokenIndex = scripts.findIndex(
      ({ command }) => command.token !== scripts[0]?.command.token,
    )
    if (firstOtherTokenIndex > 0)
      for (const script of scripts.splice(firstOtherTokenIndex)) script.group = undefined
  }

  /** The groups that can start now. No script overtakes an earlier script with which it shares a key. */
  #startableGroups(): Iterable<Script[]> {
    const blockedLockNames = new Set<string>()
    const busyStores = new Set<string>()
    const startableKeyLocks: Script[][] = []
    const grouper = new ScriptGrouper<Script>()
    for (const script of this.#scripts) {
      const { group, lockNames, storeLockName: lockNameOfStore, queuedCommand, command } = script
      if (group?.isOverdue === true) continue
      if (group === undefined && queuedCommand.number <= queuedCommand.origin.answeredUpToNumber) {
        // Drop the script. The node that sent it has given up on it, so apply would ignore its writes.
        this.#scripts.delete(script)
        this.#dequeue(queuedCommand)
        this.#releaseLocks(script)
        continue
      }
      this.#lockKeys(script)
      script.waitsForOtherScripts =
        (command.isExclusive ? busyStores : blockedLockNames).has(lockNameOfStore) ||
        lockNames.some((name) => blockedLockNames.has(name))
      const mustWait = group !== undefined || script.waitsForOtherScripts
      // Grant another node's request to lock keys even while earlier writes of those keys are unapplied. The
      // node learns of the lock from a log entry that follows those writes, so it will have applied them by
      // then.
      if (command.type === 'hold' && !mustWait && !grouper.sharesKeys(script))
        startableKeyLocks.push([script])
      const wasAddedToScriptGroup =
        command.type === 'evaluate' &&
        !mustWait &&
        !lockNames.some((name) => this.#hasUnappliedWrite(name)) &&
        grouper.add(script)
      if (!wasAddedToScriptGroup || command.isExclusive)
        for (const name of lockNames) blockedLockNames.add(name)
      busyStores.add(lockNameOfStore)
    }
    return [...grouper.groups, ...startableKeyLocks]
  }

  #startGroup(scripts: Script[]): void {
    const { evaluators, clock, logTime } = this.#options
    const commands = scripts.map(({ command }) => command).filter((command) => command.type === 'evaluate')
    const [firstEvaluator = this.#decliningEvaluator] = evaluators
    const evaluator = commands.length === 0 ? undefined : firstEvaluator
    const holdMs = scripts.reduce((longest, { command }) => Math.max(longest, command.holdMs), 0)
    const group = { scripts, evaluator, overdueAt: clock.monotonic() + holdMs, isOverdue: false }
    for (const script of scripts) script.group = group
    this.#lastGroupId += 1
    this.#groups.set(this.#lastGroupId, group)
    if (evaluator === undefined)
      for (const { queuedCommand } of scripts) this.#queueLockAcceptance(queuedCommand)
    else evaluator({ id: this.#lastGroupId, time: logTime(), commands })
  }

  readonly #decliningEvaluator: ScriptEvaluationStarter = ({ id, commands }) =>
    void this.finish(
      id,
      commands.map(() => undefined),
    )
}

function originName({ peer, incarnation }: CommandBatch): string {
  return `${incarnation}/${peer}`
}

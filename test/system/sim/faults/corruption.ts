// Silent disk corruption in the simulator: flipped bits, misdirected writes, and lost rows and batches.

import type { Entry } from '../../../../src/raft/types.ts'
import { localTable, tableOf } from '../../../../src/store/rows/row-keys.ts'
import type { Machine } from '../../../../src/testing/simulator/machine.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import { isValueFile } from '../../../../src/testing/simulator/storage/value-files.ts'
import { checkDisputedWrites } from '../checks/disputes.ts'
import { type Cluster, token } from '../cluster.ts'
import { type DataFaultKind, garbling } from './data-fault-tracker.ts'

/** Picks a running machine whose data may be corrupted without losing the intact majority. */
function victim(cluster: Cluster, random: Random, kind: DataFaultKind = 'state'): Machine | undefined {
  const machine = cluster.dataFaultVictim(random)
  return machine?.isRunning === true && cluster.dataFaults.allows(machine, kind) ? machine : undefined
}

/**
 * Flips a bit of the Raft log, in bytes that a later write proves to have been durable. A flipped bit in the
 * last write could not be distinguished from a torn write that was never acknowledged.
 */
export function flipLog(cluster: Cluster, random: Random): string | undefined {
  const machine = victim(cluster, random, 'damaged log')
  if (machine === undefined) return undefined
  const { disk } = machine
  const paths = disk
    .filesBelow('/data/log')
    .filter((path) => path.endsWith('.wal') && disk.lastDurable(path) > 0)
  if (paths.length === 0) return undefined
  // Prefers the newest segment, because no later segment proves that its contents were durable.
  const path = (random.happens(0.5) ? paths.at(-1) : undefined) ?? random.pick(paths)
  const end = disk.lastDurable(path)
  // Prefers the last bytes, because only the log itself can prove that they were durable.
  const from = random.happens(0.5) ? Math.max(0, end - 1024) : 0
  const bit = (from + random.below(end - from)) * 8 + random.below(8)
  cluster.noteDataFault(machine, 'damaged log')
  disk.flip(path, bit)
  if (random.happens(0.5)) void cluster.crash(machine, random.pick(['process', 'power']))
  return `${path} of ${machine.id} at ${bit >> 3}`
}

/** Makes the next append to the log land on earlier data in the same file. */
export function misdirect(cluster: Cluster, random: Random): string | undefined {
  const machine = victim(cluster, random, 'damaged log')
  if (machine === undefined) return undefined
  cluster.noteDataFault(machine, 'damaged log')
  machine.disk.misdirectNextWrite('.wal')
  return machine.id
}

/** Flips one bit in the value of a random LevelDB row. */
export async function flipRow(cluster: Cluster, random: Random): Promise<string | undefined> {
  const machine = victim(cluster, random)
  const state = machine?.liveState?.state
  if (machine === undefined || state?.status !== 'open') return undefined
  const rows = await state.rows()
  if (rows.length === 0) return undefined
  const [key, row] = random.pick(rows)
  const value = Uint8Array.from(row)
  const at = random.below(value.length)
  value[at] = (value[at] ?? 0) ^ (1 << random.below(8))
  cluster.noteDataFault(machine, 'state')
  await state.corrupt([{ type: 'put', key, value }])
  return `${machine.id} in row ${Buffer.from(key).toString('hex')}`
}

/** Cuts the power, and makes LevelDB come back without one of its recent batches. */
export async function loseBatch(cluster: Cluster, random: Random): Promise<string | undefined> {
  const machine = victim(cluster, random)
  const live = machine?.liveState
  if (machine === undefined || live === undefined) return undefined
  const { directoryIdentity: directory, state } = live
  if (state.trackedBatchCount < 2) return undefined
  const lost = random.below(state.trackedBatchCount - 1)
  cluster.noteDataFault(machine, 'state')
  await machine.losePower()
  machine.replaceState(directory, await state.restartWithBatches((index) => index !== lost))
  cluster.startLater(machine)
  return `${machine.id} without the batch ${state.trackedBatchCount - lost} before its last`
}

/**
 * Crashes a node, and then removes a row or reverts it to an older value. Every remaining row was validly
 * written at some time.
 */
export async function ageRow(cluster: Cluster, random: Random): Promise<string | undefined> {
  const machine = victim(cluster, random)
  const live = machine?.liveState
  if (machine === undefined || live === undefined) return undefined
  const { directoryIdentity: directory, state } = live
  const keys = (await state.rows()).flatMap(([key]) => (key[0] === localTable ? [] : [key]))
  const records = keys.filter((key) => tableOf(key) === 'records')
  // Prefers the records of keys, because clients can notice when those are wrong.
  const choices = records.length > 0 && random.happens(0.7) ? records : keys
  if (choices.length === 0) return undefined
  const key = random.pick(choices)
  const older = random.happens(0.5) ? state.valuesWrittenTo(key).slice(0, -1) : []
  const value = older[random.below(older.length)]
  cluster.noteDataFault(machine, 'state')
  await (random.happens(0.5) ? machine.crash() : machine.losePower())
  const found = machine.states.get(directory)
  if (found !== undefined) machine.replaceState(directory, await found.restartWithRow(key, value))
  cluster.startLater(machine)
  const what = value === undefined ? 'without' : 'with an old'
  return `${machine.id} ${what} row ${Buffer.from(key).toString('hex')}`
}

/**
 * Deletes a value file of a running node, or flips one of its bits. The bit may or may not belong to a live
 * value.
 */
export function corruptValueFile(cluster: Cluster, random: Random, how: 'flip' | 'lose'): string | undefined {
  const machine = victim(cluster, random)
  if (machine?.liveState === undefined) return undefined
  const { disk, liveState } = machine
  const paths = disk
    .filesBelow(liveState.path)
    .filter((path) => isValueFile(path) && disk.contents(path).length > 0)
  if (paths.length === 0) return undefined
  const path = random.pick(paths)
  cluster.noteDataFault(machine, 'state')
  if (how === 'lose') disk.loseFile(path)
  else disk.flip(path, random.below(disk.contents(path).length * 8))
  return `${path} of ${machine.id}`
}

/**
 * Makes one node apply a write to a different store than the log says, so its state is wrong but matches its
 * own digest. That simulates a bug in apply or a memory error. No client reads these stores, because a wrong
 * state gives wrong answers until the digest comparison finds it.
 */
export function garbleEntry(cluster: Cluster, random: Random): string | undefined {
  const machine = victim(cluster, random, 'wrong state')
  const state = machine?.node?.internals?.machine
  const { leader, world, dataFaults } = cluster
  if (machine === undefined || state === undefined || leader === undefined) return undefined
  const key = Buffer.from(`garbled at ${world.now}`)
  const garble = (entry: Entry): Entry => {
    if (entry.type !== 'commands' || !Buffer.from(entry.data).includes(key)) return entry
    if (cluster.isHealed || !dataFaults.allows(machine, 'wrong state')) return entry
    const data = Buffer.from(entry.data)
    data.write(garbling.garbled, data.lastIndexOf(garbling.meant, data.indexOf(key)))
    world.transcript.write(`${machine.id} garbles entry ${entry.index}`)
    cluster.count('states that went wrong')
    cluster.noteDataFault(machine, 'wrong state')
    return { ...entry, data }
  }
  const apply = state.apply.bind(state)
  state.apply = (entries, isAwaited) => apply(entries.map(garble), isAwaited)
  const content = { value: Buffer.from('x'), contentType: 'text/plain' }
  const command = { type: 'set', token, store: garbling.meant, key, ...content, conditions: [] } as const
  cluster
    .within(leader.id, (node) => node.execute(command, { deadline: world.now + 1000 }))
    .catch(() => 'the log decides')
  void checkDisputedWrites(cluster, machine)
  return machine.id
}

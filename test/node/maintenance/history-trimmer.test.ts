// Tests how the trimming of histories keeps up with writers, and which history shrinks when the disks are
// full.

import { pino } from 'pino'
import { expect, it } from 'vitest'
import { HistoryTrimmer } from '../../../src/node/maintenance/history-trimmer.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { bootstrapRecord, times, update } from '../../store/history/fixtures.ts'
import { memory, set, TestStates } from '../../support/state-fixtures.ts'

const MiB = 2 ** 20

it('shrinks the largest history first, in steps of 64 MiB, while the disks are full (rule 27)', async () => {
  const sizes = [1000, 300, 10].map((size) => size * MiB)
  let now = 0
  let isFull = false
  const trimmer = new HistoryTrimmer({
    replica: {
      raft: { role: 'leader', log: { unappliedBytes: 0 } },
      machine: {
        garbage: {
          awaitBacklogCapacity: async () => {},
          histories: {
            storesDueForTrim: (_, maxBytes) =>
              sizes.flatMap((size, store) => (size > maxBytes ? [store] : [])),
            takeGrowthInTrimCommands: () => new Map(),
            get largestHistoryBytes() {
              return Math.max(...sizes)
            },
          },
        },
      },
      logTime: () => now,
      execute: async (command) => {
        if (command.type === 'trimHistory') sizes[command.store] = command.maxBytes
      },
    },
    areDisksFull: () => isFull,
    clock: { ...realClock, monotonic: () => now },
    logger: pino({ level: 'silent' }),
  })
  const after = async (seconds: number) => {
    for (const end = now + 1000 * seconds; now < end; now += 1000) await trimmer.tick()
    return sizes.map((size) => size / MiB)
  }
  expect(await after(10)).toEqual([1000, 300, 10])
  isFull = true
  expect(await after(10)).toEqual([872, 300, 10])
  expect(await after(100)).toEqual([64, 64, 10])
})

it("trims a store's history of old values as fast as writers add to it, even if that takes several commands at once (rule 32)", async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory(), { bootstrapRecord, flushEveryMs: 0 })
  await machine.run(update({ historyBytes: MiB }))
  // With long keys, few changes fill the 4 MiB that one trim command removes.
  const write = () => machine.run(...times(2500, (n) => set(`${n}`.padEnd(4000, 'k'), 'v')))
  const sizes: number[] = []
  let round: { readonly commands: Command[]; readonly applied: Promise<unknown> } | undefined
  const apply = async (commands: Command[]) => {
    if (sizes.length < 3) await write()
    round = undefined
    await machine.run(...commands)
    sizes.push(machine.state.garbage.histories.largestHistoryBytes)
  }
  const trimmer = new HistoryTrimmer({
    replica: {
      raft: { role: 'leader', log: { unappliedBytes: 0 } },
      machine: machine.state,
      logTime: () => machine.state.time,
      execute: (command) => {
        const commands = round?.commands ?? []
        commands.push(command)
        round ??= { commands, applied: Promise.resolve().then(() => apply(commands)) }
        return round.applied
      },
    },
    areDisksFull: () => false,
    clock: { ...realClock, monotonic: () => 0 },
    logger: pino({ level: 'silent' }),
  })
  await write()
  const written = machine.state.garbage.histories.largestHistoryBytes
  await trimmer.tick()
  expect(Math.max(...sizes)).toBeLessThan(written)
  expect(sizes.at(-1)).toBeLessThanOrEqual(MiB)
})

// Which history the leader gives up when the disks are full.

import { pino } from 'pino'
import { expect, it } from 'vitest'
import { HistoryTrimmer } from '../../../src/node/maintenance/history-trimmer.ts'

const MiB = 2 ** 20

it('shrinks only the largest history, in steps, while writes are refused (rule 27)', async () => {
  const sizes = [1000, 300, 10].map((size) => size * MiB)
  let [now, isFull] = [0, false]
  const trimmer = new HistoryTrimmer({
    replica: {
      raft: { role: 'leader' },
      machine: {
        dueTrims: (_, maxBytes) => sizes.flatMap((size, store) => (size > maxBytes ? [store] : [])),
        get largestHistoryBytes() {
          return Math.max(...sizes)
        },
      },
      logTime: () => now,
      execute: async (command) => {
        if (command.type === 'trimHistory') sizes[command.store] = command.maxBytes
      },
    },
    isFull: () => isFull,
    now: () => now,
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

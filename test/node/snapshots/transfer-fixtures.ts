// Fixtures for the sender and the receiver of a snapshot, without a network between them.

import { pino } from 'pino'
import { expect } from 'vitest'
import {
  type LoadedSnapshot,
  SnapshotReceiver,
  type SnapshotReceiverOptions,
} from '../../../src/node/snapshots/snapshot-receiver.ts'
import { SnapshotSender } from '../../../src/node/snapshots/snapshot-sender.ts'
import type { PeerRequest, PeerResponse } from '../../../src/node/transport.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { StateLevel } from '../../../src/store/engine/level.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import type { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import {
  batch,
  bootstrapRecord,
  entry,
  log,
  memory,
  set,
  type TestStates,
} from '../../support/state-fixtures.ts'

type SenderFixture<Level = MemoryState> = {
  readonly sender: SnapshotSender
  readonly level: Level
  readonly clock: { now: number }
  readonly state: StateMachine
  /** The state machine whose state can be sent; undefined when it is lost. */
  machine: StateMachine | undefined
  /** How often a snapshot was taken. */
  readonly taken: () => number
  /**
   * The values that the sender reads: how long the event loop has been busy in milliseconds, and how many
   * keys clients have read.
   */
  readonly work: { ms: number; keysRead: number }
  readonly slept: number[]
}

/**
 * Creates a snapshot sender for the state in `from`. By default the state is new, has 20 entries, and fills
 * several chunks.
 */
export async function createSender<Level extends StateLevel = MemoryState>(
  testStates: TestStates,
  from?: Level,
): Promise<SenderFixture<Level>> {
  const level = from ?? ((await memory()) as StateLevel as Level)
  const { state } = await testStates.open(level, {
    flushEveryMs: 0,
    bootstrapRecord: { ...bootstrapRecord, valueBytes: 2 ** 20 },
  })
  if (from === undefined) {
    const large = Array.from(
      { length: 16 },
      (_, n) => [n + 1, set(`large-${n}`, 'x'.repeat(200_000))] as const,
    )
    await state.apply([...log(19), entry(20, [batch(large, { peer: 'peer-2' })])])
    await state.flush()
  }
  const clock = { now: 1000 }
  let snapshots = 0
  const counted = Object.create(state, {
    revision: { get: () => state.revision },
    copies: {
      value: {
        snapshot: () => {
          snapshots++
          return state.copies.snapshot()
        },
        hasFiles: state.copies.hasFiles,
        snapshotInFiles: () => state.copies.snapshotInFiles(),
      },
    },
  }) as StateMachine
  const work = { ms: 0, keysRead: 0 }
  const slept: number[] = []
  const fixture = {
    level,
    clock,
    work,
    slept,
    state,
    machine: counted as StateMachine | undefined,
    taken: () => snapshots,
  }
  const sender = new SnapshotSender({
    machine: () => fixture.machine,
    eventLoopBusyMs: () => work.ms,
    keysRead: () => work.keysRead,
    clock: {
      ...realClock,
      monotonic: () => clock.now,
      sleep: async (ms) => {
        slept.push(ms)
        clock.now += ms
      },
    },
  })
  return Object.assign(fixture, { sender })
}

type SendRequest = (peer: string, request: PeerRequest) => Promise<PeerResponse>

type ReceiverFixture = {
  readonly receiver: SnapshotReceiver
  /** Starts the receiver, and waits until it has ended. */
  readonly run: () => Promise<void>
  readonly seen: {
    needed: number | undefined
    readonly offered: LoadedSnapshot[]
    readonly discarded: string[]
    readonly slept: number[]
    readonly asked: string[]
  }
}

/**
 * Creates a snapshot receiver whose requests `ask` answers. It needs a snapshot at index 5 or later until it
 * has offered one.
 */
export async function createReceiver(
  ask: SendRequest,
  more: Partial<SnapshotReceiverOptions> = {},
): Promise<ReceiverFixture> {
  const seen: ReceiverFixture['seen'] = { needed: 5, offered: [], discarded: [], slept: [], asked: [] }
  let directories = 0
  const receiver = new SnapshotReceiver({
    sources: () => ['b', 'c'],
    request: (peer, request) => {
      seen.asked.push(`${peer} ${request.type}`)
      return ask(peer, request)
    },
    nextDirectory: async () => `state-${++directories}`,
    openLevel: () => memory(),
    createFile: () => Promise.reject(new Error('a state in memory has no files')),
    discard: async (directory, level) => {
      seen.discarded.push(directory)
      await level?.close()
    },
    offerToRaft: async (loaded) => {
      seen.offered.push(loaded)
      seen.needed = undefined
      return true
    },
    freeBytes: async () => 2 ** 40,
    minNeededIndex: () => seen.needed,
    clock: {
      ...realClock,
      sleep: async (ms) => {
        seen.slept.push(ms)
      },
      monotonic: () => 0,
    },
    name: (peer) => peer,
    logger: pino({ level: 'silent' }),
    ...more,
  })
  const run = async () => {
    receiver.start()
    await eventually(() => expect(receiver.isRunning).toBe(false))
  }
  return { receiver, run, seen }
}

/** Returns a request function through which this sender answers for every peer. */
export function respondWith(sender: SnapshotSender): SendRequest {
  return async (_, request) => {
    switch (request.type) {
      case 'holdSnapshot':
      case 'sendChunk':
      case 'sendFile':
        return sender.respond('a', request)
      default:
        throw new Error(request.type)
    }
  }
}

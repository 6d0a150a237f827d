// Tests snapshots that are sent as LevelDB files between real directories, and the fallback to rows.

import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { PeerRequest, PeerResponse } from '../../../src/node/transport.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import type { StateLevel } from '../../../src/store/engine/level.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'
import { headerKey } from '../../../src/store/watch-log/watch-log-rows.ts'
import { batch, bootstrapRecord, entry, log, memory, set, TestStates } from '../../support/state-fixtures.ts'
import { createReceiver, createSender, respondWith } from './transfer-fixtures.ts'

let testStates: TestStates

beforeEach(() => {
  testStates = new TestStates()
})

afterEach(async () => {
  await testStates[Symbol.asyncDispose]()
})

describe('a file snapshot', () => {
  /**
   * Transfers a snapshot from a sender to a receiver on real disks. `change` may alter a response in transit.
   */
  async function transferSnapshot(
    change: (answer: PeerResponse, request: PeerRequest) => PeerResponse = (answer) => answer,
    injectFault?: (level: StateLevel) => Promise<void>,
  ) {
    const from = await createSender(testStates, await openLevel(await testStates.directory()))
    await from.state.apply([
      ...log(19),
      entry(20, [batch([[1, set('large', 'x'.repeat(900_000))]], { peer: 'peer-2' })]),
      entry(21, [batch([[2, set('larger', 'y'.repeat(1_000_000))]], { peer: 'peer-2' })]),
    ])
    await from.state.flush()
    await injectFault?.(from.level)
    let state: StateMachine | undefined
    const root = await testStates.directory()
    const ask = respondWith(from.sender)
    const to = await createReceiver(async (peer, request) => change(await ask(peer, request), request), {
      offerToRaft: async ({ levelDb: level }) => {
        state = (
          await testStates.open(level, { bootstrapRecord: { ...bootstrapRecord, valueBytes: 2 ** 20 } })
        ).state
        to.seen.needed = undefined
        return true
      },
      openLevel: (directory) => openLevel(join(root, directory)),
      createFile: async (directory, name) => {
        await realDisk.makeDirectory(join(root, directory))
        return realDisk.open(join(root, directory, name), { access: 'create' })
      },
    })
    await to.run()
    if (state === undefined) throw new Error('nothing was offered')
    return { from, seen: to.seen, state }
  }

  it("copies a file snapshot to another member, whose digest then stays equal to the sender's", async () => {
    const { from, seen, state } = await transferSnapshot()
    expect(new Set(seen.asked)).toEqual(new Set(['b holdSnapshot', 'b sendFile']))
    expect(state.digest).toEqual(from.state.digest)
    expect(state.verified).toBe(true)
    const next = entry(22, [batch([[1, set('next', '1')]], { peer: 'peer-3' })])
    for (const one of [from.state, state]) {
      await one.apply([next])
      await one.flush()
    }
    expect(state.digest).toEqual(from.state.digest)
    expect(await state.verifyRows()).toMatchObject({ digest: from.state.digest.digest })
  })

  it('requests a chunk of a file snapshot again if it was corrupted in transit', async () => {
    let chunks = 0
    const { from, seen, state } = await transferSnapshot((answer) =>
      answer.type === 'chunk' && ++chunks === 2 ? { ...answer, crc: answer.crc ^ 1 } : answer,
    )
    expect(seen.asked.filter((asked) => asked === 'b holdSnapshot')).toHaveLength(1)
    expect(state.digest).toEqual(from.state.digest)
  })

  it('fetches a snapshot row by row if its files do not match the announced digest', async () => {
    const { from, seen, state } = await transferSnapshot((answer) =>
      answer.type === 'snapshot' && answer.files !== undefined
        ? { ...answer, digest: '0'.repeat(32) }
        : answer,
    )
    expect(seen.discarded).toEqual(['state-1'])
    expect(seen.asked).toContain('b sendChunk')
    expect(state.digest).toEqual(from.state.digest)
  })

  it('fetches a snapshot row by row if its files match the digest but fail the startup checks', async () => {
    const { from, seen, state } = await transferSnapshot(undefined, (level) =>
      level.write([{ key: headerKey, value: Buffer.alloc(29) }], realClock),
    )
    expect(seen.discarded).toEqual(['state-1'])
    expect(seen.asked).toContain('b sendChunk')
    expect(state.digest).toEqual(from.state.digest)
  })

  it('removes a partial file snapshot without opening it if it is no longer needed', async () => {
    const from = await createSender(testStates, await openLevel(await testStates.directory()))
    await from.state.apply(log(20))
    const root = await testStates.directory()
    let opened = 0
    const to = await createReceiver(respondWith(from.sender), {
      createFile: (_, name) => {
        to.seen.needed = undefined
        return realDisk.open(join(root, name), { access: 'create' })
      },
      openLevel: () => {
        opened++
        return memory()
      },
    })
    await to.run()
    expect({ opened, discarded: to.seen.discarded }).toEqual({ opened: 0, discarded: ['state-1'] })
  })

  it("does not retry a snapshot row by row if the receiver's disk is full", async () => {
    const from = await createSender(testStates, await openLevel(await testStates.directory()))
    await from.state.apply(log(20))
    const full = Object.assign(new Error('ENOSPC: no space left on device'), { code: 'ENOSPC' })
    const to = await createReceiver(respondWith(from.sender), {
      sources: () => ['b'],
      clock: { ...realClock, sleep: async () => void to.receiver.stop() },
      createFile: () => Promise.reject(full),
    })
    await to.run()
    expect(to.seen.asked.filter((asked) => asked !== 'b sendFile')).toEqual(['b holdSnapshot'])
  })
})

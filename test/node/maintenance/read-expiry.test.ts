// Before a read could return an expired key, one log entry advances the log time to the leader's time for all
// waiting reads (rule 23).

import { describe, expect, it } from 'vitest'
import { ExpiryBeforeReads } from '../../../src/node/maintenance/read-expiry.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import { bootstrapRecord, type Machine, set, TestStates } from '../../support/state-fixtures.ts'

const { bootstrappedAt } = bootstrapRecord

/** A fake replica whose entries get the log time `entryTime`, which the test sets. */
class FakeReplica {
  readonly raft: { leader: string | undefined } = { leader: 'n1' }
  readonly proposed: Command[] = []
  readonly #machine: Machine
  #applying: Promise<unknown> = Promise.resolve()
  leaderTime = bootstrappedAt
  entryTime = bootstrappedAt
  failure: Error | undefined

  constructor(machine: Machine) {
    this.#machine = machine
  }

  get machine() {
    return this.#machine.state
  }

  execute(command: Command): Promise<unknown> {
    this.proposed.push(command)
    const { entryTime, failure } = this
    if (failure !== undefined) return Promise.reject(failure)
    this.#applying = this.#applying.then(() => this.#machine.runAt(entryTime, command))
    return this.#applying
  }
}

async function setUp(testStates: TestStates) {
  const machine = await testStates.open(new MemoryState())
  machine.understood = 4
  const replica = new FakeReplica(machine)
  return { machine, replica, reads: new ExpiryBeforeReads({ replica, clock: realClock }) }
}

describe('expiry during a read', () => {
  it('proposes only one log entry to expire keys, however many reads are waiting for that expiry', async () => {
    await using testStates = new TestStates()
    const { machine, replica, reads } = await setUp(testStates)
    replica.entryTime = bootstrappedAt + 10
    await Promise.all([
      reads.advanceLogTimeTo(bootstrappedAt + 9),
      reads.advanceLogTimeTo(bootstrappedAt + 10),
      reads.advanceLogTimeTo(bootstrappedAt + 10),
    ])
    expect(replica.proposed).toHaveLength(1)
    expect(machine.state.time).toBe(bootstrappedAt + 10)
    await reads.advanceLogTimeTo(bootstrappedAt + 10)
    expect(replica.proposed).toHaveLength(1)
  })

  it("proposes a second entry to expire keys if a later read needs a key gone that expires after the first entry's timestamp", async () => {
    await using testStates = new TestStates()
    const { machine, replica, reads } = await setUp(testStates)
    replica.entryTime = bootstrappedAt + 10
    const first = reads.advanceLogTimeTo(bootstrappedAt + 10)
    replica.entryTime = bootstrappedAt + 20
    await Promise.all([first, reads.advanceLogTimeTo(bootstrappedAt + 20)])
    expect(replica.proposed).toHaveLength(2)
    expect(machine.state.time).toBe(bootstrappedAt + 20)
  })

  it('lets a read continue if the log entry that would expire its key cannot be committed', async () => {
    await using testStates = new TestStates()
    const { machine, replica, reads } = await setUp(testStates)
    replica.raft.leader = undefined
    await reads.advanceLogTimeTo(bootstrappedAt + 10)
    expect(replica.proposed).toEqual([])
    replica.raft.leader = 'n1'
    await reads.advanceLogTimeTo(bootstrappedAt + 10)
    expect(replica.proposed).toHaveLength(2)
    replica.failure = new TrivetError('no-leader', 'The leader was lost')
    await reads.advanceLogTimeTo(bootstrappedAt + 10)
    expect(replica.proposed).toHaveLength(3)
    expect(machine.state.time).toBe(bootstrappedAt)
    replica.failure = new Error('a bug')
    await expect(reads.advanceLogTimeTo(bootstrappedAt + 10)).rejects.toThrow('a bug')
  })
})

describe('a key count', () => {
  it('removes all expired keys in batches of 1,000 before it counts keys', async () => {
    await using testStates = new TestStates()
    const { machine, replica, reads } = await setUp(testStates)
    const setsWithTtl = Array.from({ length: 1500 }, (_, n) => ({ ...set(`k${n}`, 'v'), ttl: 10 }) as Command)
    await machine.runAt(bootstrappedAt, set('stays', 'v'), ...setsWithTtl)
    const deadline = performance.now() + 60_000
    await reads.removeExpiredRows({ deadline })
    expect(replica.proposed).toEqual([])
    replica.leaderTime = bootstrappedAt + 10
    replica.entryTime = bootstrappedAt + 10
    await reads.removeExpiredRows({ deadline })
    expect(replica.proposed).toHaveLength(2)
    expect(machine.state.catalog.store('default')).toMatchObject({ keys: 1 })
  })
})

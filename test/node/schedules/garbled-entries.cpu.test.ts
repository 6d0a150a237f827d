// Faulty memory garbles an entry at each place between its leader and a state. No node may apply the garbled
// entry, and no acknowledged write may be lost (rule 2). The faults wrap the parts of a running node.

import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { inspectStoppedNode } from '../../../src/node/storage/recovery.ts'
import { withStoppedState } from '../../../src/node/storage/stopped-state.ts'
import type { Entry } from '../../../src/raft/types.ts'
import { Wal } from '../../../src/store/wal/wal.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import {
  makeLeader,
  readWithRetries,
  recoverFrom,
  startScheduleCluster,
  untilVoter,
  valueAt,
  write,
} from './steps.ts'

const right = 'EUR 100'
const wrong = 'EUR 900'

type CommandsEntry = Extract<Entry, { type: 'commands' }>

function isPayment(entry: Entry): entry is CommandsEntry {
  return entry.type === 'commands' && Buffer.from(entry.data).includes(right)
}

/** Changes the payment in the entry's own bytes, which the node's cache shares. */
function garbleInPlace({ data }: CommandsEntry): void {
  data.set(Buffer.from(wrong), Buffer.from(data).indexOf(right))
}

function withWrongValue(entry: CommandsEntry): CommandsEntry {
  const copy = { ...entry, data: Buffer.from(entry.data) }
  garbleInPlace(copy)
  return copy
}

function withFormat(format: number) {
  return (entry: CommandsEntry) => ({ ...entry, data: Uint8Array.from(entry.data).with(0, format) })
}

function insideOf(cluster: SimulatedCluster, id: string) {
  const { internals } = cluster.node(id)
  assert(internals !== undefined, `${id} takes part`)
  return internals
}

/** Garbles the payment in the next `times` appends that bring it to the node. Returns how often it did. */
function garbleOnReceipt(
  cluster: SimulatedCluster,
  id: string,
  { garble = withWrongValue, times = 1 }: { garble?: (entry: CommandsEntry) => Entry; times?: number } = {},
): () => number {
  const { replica } = insideOf(cluster, id)
  const step = replica.step.bind(replica)
  let count = 0
  replica.step = (message, sender) => {
    if (message.type !== 'append' || count === times || !message.entries.some(isPayment))
      return step(message, sender)
    count += 1
    const entries = message.entries.map((entry) => (isPayment(entry) ? garble(entry) : entry))
    step({ ...message, entries }, sender)
  }
  return () => count
}

/** Garbles the payment in the node's memory, just before or just after the node writes it to its log. */
function garbleAtSave(cluster: SimulatedCluster, id: string, when: 'before' | 'after'): void {
  const { wal } = insideOf(cluster, id)
  const append = wal.append.bind(wal)
  wal.append = async (batch) => {
    if (when === 'after') await append(batch)
    for (const entry of batch.entries.filter(isPayment)) garbleInPlace(entry)
    if (when === 'before') await append(batch)
  }
}

/** Starts a cluster that n1 leads, and that has acknowledged the key `early`. */
async function start(nodes = 3, onLog = (_id: string, _message: string) => {}): Promise<SimulatedCluster> {
  const cluster = await startScheduleCluster({ nodes, onLog })
  await makeLeader(cluster, 'n1')
  await write(cluster, 'n1', 'early')
  return cluster
}

/** Sends the payment once, and resolves with whether it was acknowledged. The node may end meanwhile. */
async function pay(cluster: SimulatedCluster): Promise<boolean> {
  const [{ status }] = await Promise.allSettled([cluster.set('n1', 'balance', right)])
  return status === 'fulfilled'
}

/** Makes n2 miss another write and then the payment, so that one append brings both. Injects the fault first. */
async function payWhileCutOff<Result>(cluster: SimulatedCluster, injectFault: () => Result): Promise<Result> {
  await delay(1000)
  const result = injectFault()
  cluster.cutOneWay('n1', 'n2')
  await write(cluster, 'n1', 'other')
  expect(await pay(cluster)).toBe(true)
  cluster.network.heal()
  return result
}

/** Waits until the node stops because of a garbled entry, and starts it again, as its supervisor would. */
async function restartAfterStop(cluster: SimulatedCluster, id: string): Promise<void> {
  const failure = await eventually(`${id} to stop`, () => cluster.failure(id))
  expect(failure.message).toMatch(/^Entry \d+ of term \d+ is garbled in this node's memory/)
  await cluster.crash(id)
  await cluster.start(id)
}

/** Checks that these nodes serve the balance and the earlier write, and that none has needed a repair. */
async function expectBalance(cluster: SimulatedCluster, ids: readonly string[], value: string | undefined) {
  for (const id of ids) {
    expect(await readWithRetries(cluster, id, 'balance'), id).toEqual({ value })
    expect(await valueAt(cluster, id, 'early'), id).toBe('v')
    expect(cluster.node(id).metrics().repairs, id).toMatchObject({ log: 0, state: 0 })
  }
}

describe('an entry that is garbled on its way to a follower (rule 2)', () => {
  it.each([
    { part: 'value', garble: withWrongValue },
    { part: 'format byte, now 1,', garble: withFormat(1) },
    { part: 'format byte, now 3,', garble: withFormat(3) },
    { part: 'index', garble: (entry: CommandsEntry) => ({ ...entry, index: entry.index + 4 }) },
    { part: 'term', garble: (entry: CommandsEntry) => ({ ...entry, term: entry.term + 4 }) },
  ])(
    'is sent again if its $part is wrong, so that follower spreads the right value as leader',
    inVirtualTime(async ({ garble }) => {
      await using cluster = await start()
      await cluster.stop('n3')
      const garbledCount = garbleOnReceipt(cluster, 'n2', { garble })
      expect(await pay(cluster)).toBe(true)
      expect(garbledCount()).toBe(1)
      await cluster.crash('n1')
      await cluster.start('n3')
      await expectBalance(cluster, ['n2', 'n3'], right)
    }),
  )

  it(
    'is sent again if it follows an intact entry in the same append',
    inVirtualTime(async () => {
      await using cluster = await start()
      const garbledCount = await payWhileCutOff(cluster, () => garbleOnReceipt(cluster, 'n2'))
      await expectBalance(cluster, cluster.ids, right)
      expect([garbledCount(), cluster.failure('n2')]).toEqual([1, undefined])
    }),
  )

  it(
    'is logged once a minute, however often it is garbled',
    inVirtualTime(async () => {
      const lines: string[] = []
      await using cluster = await start(3, (id, line) => {
        if (line.includes('garbled')) lines.push(`${id} ${line}`)
      })
      const garbledCount = garbleOnReceipt(cluster, 'n2', { times: 400 })
      expect(await pay(cluster)).toBe(true)
      await delay(70_000)
      expect(garbledCount()).toBeGreaterThan(100)
      expect(lines).toEqual(Array(2).fill(expect.stringContaining('n2 dropped a garbled entry from n1')))
      await expectBalance(cluster, cluster.ids, right)
    }),
  )
})

describe("an entry that is garbled in a follower's memory (rule 2)", () => {
  it(
    'is not acknowledged if that happens before its save',
    inVirtualTime(async () => {
      await using cluster = await start()
      await cluster.stop('n3')
      garbleAtSave(cluster, 'n2', 'before')
      expect(await pay(cluster)).toBe(false)
      await restartAfterStop(cluster, 'n2')
      await expectBalance(cluster, ['n1', 'n2'], right)
    }),
  )

  it(
    'is read from the disk again if that happens after its save, even if no other node has it',
    inVirtualTime(async () => {
      await using cluster = await start()
      await cluster.stop('n3')
      garbleAtSave(cluster, 'n2', 'after')
      expect(await pay(cluster)).toBe(true)
      await eventually('n2 to stop', () => cluster.failure('n2'))
      await cluster.crash('n1')
      await restartAfterStop(cluster, 'n2')
      await cluster.start('n3')
      await expectBalance(cluster, ['n2', 'n3'], right)
    }),
  )

  it.each(['before', 'after'] as const)(
    'is neither saved nor applied if it follows an intact entry, and that happens %s their save',
    inVirtualTime(async (when) => {
      await using cluster = await start()
      await payWhileCutOff(cluster, () => garbleAtSave(cluster, 'n2', when))
      await restartAfterStop(cluster, 'n2')
      await expectBalance(cluster, cluster.ids, right)
    }),
  )

  it(
    'stops a follower that is elected before the entry commits',
    inVirtualTime(async () => {
      await using cluster = await start()
      await cluster.stop('n3')
      const { raft } = insideOf(cluster, 'n2').replica
      garbleAtSave(cluster, 'n2', 'after')
      cluster.cutOneWay('n2', 'n1')
      expect(await pay(cluster)).toBe(false)
      await cluster.crash('n1')
      cluster.network.heal()
      await cluster.start('n3')
      await restartAfterStop(cluster, 'n2')
      expect(raft.role).toBe('leader')
      await expectBalance(cluster, ['n2', 'n3'], right)
    }),
  )
})

describe("an entry that is garbled in its leader's memory (rule 2)", () => {
  it.each([1, 3])(
    'enters no log if that happens at once, with %i voters',
    inVirtualTime(async (nodes) => {
      await using cluster = await start(nodes)
      const { log } = insideOf(cluster, 'n1').replica.raft
      const append = log.append.bind(log)
      log.append = (entries) => append(entries.map((one) => (isPayment(one) ? withWrongValue(one) : one)))
      expect(await pay(cluster)).toBe(false)
      await restartAfterStop(cluster, 'n1')
      await expectBalance(cluster, cluster.ids, undefined)
    }),
  )

  it(
    'stops a leader whose only follower drops it, so that it commits after the restart',
    inVirtualTime(async () => {
      await using cluster = await start()
      await cluster.stop('n3')
      // The first append is dropped, so the follower can get the entry only from the leader's garbled cache.
      garbleOnReceipt(cluster, 'n2')
      garbleAtSave(cluster, 'n1', 'after')
      expect(await pay(cluster)).toBe(false)
      await restartAfterStop(cluster, 'n1')
      await expectBalance(cluster, ['n1', 'n2'], right)
    }),
  )

  it(
    'stops a leader that has applied it, when a member that lags needs it',
    inVirtualTime(async () => {
      await using cluster = await start()
      await cluster.stop('n3')
      expect(await pay(cluster)).toBe(true)
      const { log } = insideOf(cluster, 'n1').replica.raft
      const payment = log.slice(log.lastIndex, 1)?.find(isPayment)
      assert(payment !== undefined, 'the payment is cached')
      garbleInPlace(payment)
      await cluster.start('n3')
      await restartAfterStop(cluster, 'n1')
      await expectBalance(cluster, cluster.ids, right)
    }),
  )

  it(
    'is read from the disk again by a sole voter that has saved it',
    inVirtualTime(async () => {
      await using cluster = await start(1)
      garbleAtSave(cluster, 'n1', 'after')
      expect(await pay(cluster)).toBe(false)
      await restartAfterStop(cluster, 'n1')
      await expectBalance(cluster, ['n1'], right)
    }),
  )
})

describe('a garbled entry in a batch that passes its checksum (rule 2)', () => {
  /** Stops n2, and gives its log a garbled copy of the payment that n1 and n3 then acknowledge. */
  async function garbleOnDisk(cluster: SimulatedCluster, ending: 'confirmed' | 'unconfirmed'): Promise<void> {
    await delay(1000)
    await cluster.stop('n2')
    const { log } = insideOf(cluster, 'n1').replica.raft
    expect(await pay(cluster)).toBe(true)
    const { disk, self: node, clock } = cluster.dataDirectory('n2')
    const wal = await Wal.open({
      disk,
      directory: '/data/log',
      node,
      clock,
      applied: undefined,
      onNotice: assert.ifError,
    })
    const entries = log.slice(wal.recovered.lastIndex + 1, 2 ** 20) ?? []
    await wal.append({ entries: entries.map((one) => (isPayment(one) ? withWrongValue(one) : one)) })
    if (ending === 'confirmed') await wal.close()
  }

  it.each(['confirmed', 'unconfirmed'] as const)(
    'makes a start repair the log, if the batch is %s',
    inVirtualTime(async (ending) => {
      await using cluster = await start()
      await garbleOnDisk(cluster, ending)
      await cluster.start('n2')
      await untilVoter(cluster, 'n2')
      expect(cluster.node('n2').metrics().repairs).toMatchObject({ log: 1, state: 0 })
      expect(await readWithRetries(cluster, 'n2', 'balance')).toEqual({ value: right })
    }),
  )

  it(
    'is replayed neither by a backup of the stopped node nor by a recovery',
    inVirtualTime(async () => {
      await using cluster = await start()
      await garbleOnDisk(cluster, 'confirmed')
      await cluster.crash('n1', 'n3')
      const why = expect.stringMatching(/entry \d+ was garbled before it was written/)
      expect((await inspectStoppedNode(cluster.dataDirectory('n2'))).log).toEqual({ type: 'lost', why })
      await withStoppedState(cluster.dataDirectory('n2'), async ({ replayedEntries, whyLogIsLost }) =>
        expect({ replayedEntries, whyLogIsLost }).toEqual({ replayedEntries: 0, whyLogIsLost: why }),
      )
      await recoverFrom(cluster, 'n2')
      await cluster.start('n2')
      expect(await readWithRetries(cluster, 'n2', 'balance')).toEqual({ value: undefined })
      expect(await valueAt(cluster, 'n2', 'early')).toBe('v')
    }),
  )
})

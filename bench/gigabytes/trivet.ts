// A voter whose data grows, and the read replicas that join it. Each measurement also checks their data.

import assert from 'node:assert/strict'
import { glob, open, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../../src/sdk/index.ts'
import { eventually } from '../../src/testing/eventually.ts'
import type { GrowingCluster } from '../systems/growing.ts'
import { residentMegabytes } from '../systems/proc.ts'
import { type Costs, coldStart, costsUntilReady, maxSeconds, type StartAndJoin } from './costs.ts'
import { GiB, keysIn, MiB, pairOf, writeKeys } from './data.ts'
import type { Links } from './links.ts'

const voter = 'n1'
const cutMs = 5000
const entriesPerDigest = 1024
const writer = { store: 'writer', valueBytes: MiB, pauseMs: 100 } as const

/** A prime, so that the sample has values of all sizes. */
const checkEvery = 53

export class LargeCluster {
  /** The peak of the voter's resident memory, over all its processes. */
  voterMegabytes = 0
  readonly #nodes: GrowingCluster
  readonly #links: Links
  #gibibytes = 0
  #replica: string | undefined

  constructor(nodes: GrowingCluster, links: Links) {
    this.#nodes = nodes
    this.#links = links
  }

  /** Grows the data to this size, and kills the voter right after its last write. */
  async startAndJoin(gibibytes: number): Promise<StartAndJoin> {
    await this.#removeReplica()
    const store = this.#nodes.client.store('default')
    await writeKeys({ from: keysIn(this.#gibibytes), to: keysIn(gibibytes) }, (pairs) => store.setMany(pairs))
    this.#gibibytes = gibibytes
    const killed = await this.#restartVoter('SIGKILL')
    const clean = await this.#restartVoter('SIGTERM')
    const joined = await this.#addReplica()
    await this.#check()
    return { 'clean start': clean, 'start after a kill': killed, 'new member': joined }
  }

  /** Flips a bit of a value at the replica, which must then repair itself. */
  async repair(): Promise<Costs> {
    const { cluster, dataOf } = this.#nodes
    const id = this.#replica ?? assert.fail()
    await cluster.stop(id, 'SIGTERM')
    await flipBit(dataOf(id), pairOf(keysIn(this.#gibibytes / 2))[1])
    const costs = await coldStart(cluster, { id, data: dataOf(id) })
    await this.#check()
    return costs
  }

  /** Adds a replica beside a writer, and cuts the link when half of the data has passed. */
  async joinWithCut(): Promise<Costs & { readonly writtenBytes: number; readonly sentBytes: number }> {
    const { client } = this.#nodes
    await this.#removeReplica()
    await client.createStore({ name: writer.store })
    const sentBefore = this.#links.bytes
    const sentBytes = () => this.#links.bytes - sentBefore
    let hasJoined = false
    let written = 0
    const write = async () => {
      for (; !hasJoined; written++)
        await Promise.all([
          client.store(writer.store).set(...pairOf(written, writer.valueBytes)),
          delay(writer.pauseMs),
        ])
    }
    const cut = async () => {
      await eventually(
        'half of the data to pass',
        () => sentBytes() > (this.#gibibytes * GiB) / 2,
        maxSeconds,
      )
      await this.#links.cut(cutMs)
    }
    const joining = this.#addReplica().finally(() => {
      hasJoined = true
    })
    const [costs] = await Promise.all([joining, write(), cut()])
    await this.#check(written)
    await client.dropStore(writer.store)
    return { ...costs, writtenBytes: written * writer.valueBytes, sentBytes: sentBytes() }
  }

  async #restartVoter(signal: 'SIGTERM' | 'SIGKILL'): Promise<Costs> {
    const { cluster, dataOf } = this.#nodes
    await this.#noteMemory()
    await cluster.stop(voter, signal)
    return coldStart(cluster, { id: voter, data: dataOf(voter) })
  }

  async #addReplica(): Promise<Costs> {
    this.#replica = await this.#nodes.addReplica()
    return costsUntilReady(this.#nodes.cluster, this.#replica)
  }

  async #removeReplica(): Promise<void> {
    if (this.#replica !== undefined) await this.#nodes.removeReplica(this.#replica)
    this.#replica = undefined
  }

  async #noteMemory(): Promise<void> {
    const peak = await residentMegabytes(this.#nodes.cluster.pid(voter), 'VmHWM')
    this.voterMegabytes = Math.max(this.voterMegabytes, peak)
  }

  /** Checks the replica: the number of keys, a sample of their values, all values of the writer, and the digest. */
  async #check(written = 0): Promise<void> {
    const { cluster } = this.#nodes
    const url = cluster.url(this.#replica ?? assert.fail())
    assert.equal(await cluster.layout.snapshotsTaken(url), 1, 'The replica must need exactly one snapshot.')
    const target = cluster.layout.client([url])
    assert.ok(target.type === 'trivet')
    await using client = connect({ endpoints: [url], token: target.token, timeout: 120_000, discover: false })
    const compare = async (store: string, [key, value]: ReturnType<typeof pairOf>) =>
      assert.ok(
        value.equals((await client.store(store).get(key)) ?? Buffer.of()),
        `${key} of ${store} is wrong.`,
      )
    const keys = keysIn(this.#gibibytes)
    assert.equal((await client.store('default').count()).count, keys)
    const sample = Array.from({ length: keys / checkEvery }, (_, at) => keys - 1 - at * checkEvery)
    while (sample.length > 0)
      await Promise.all(sample.splice(-100).map((number) => compare('default', pairOf(number))))
    for (let number = 0; number < written; number++)
      await compare(writer.store, pairOf(number, writer.valueBytes))
    const readDigests = async () =>
      (await client.cluster()).members.map(({ digest }) => JSON.stringify(digest))
    const earlier = await readDigests()
    // The status shows only periodic digests, and the replica's last one may have come with its snapshot.
    for (let entry = 0; entry < entriesPerDigest; entry++)
      await this.#nodes.client.store('default').delete('absent')
    await eventually(
      'the digests to agree',
      async () => {
        const [first, second] = await readDigests()
        return first !== undefined && first === second && !earlier.includes(first)
      },
      120,
    )
    await this.#noteMemory()
  }
}

async function flipBit(data: string, value: Buffer): Promise<void> {
  for await (const path of glob(join(data, 'state-*/[0-9]*'))) {
    const position = (await readFile(path)).indexOf(value)
    if (position < 0) continue
    await using file = await open(path, 'r+')
    await file.write(Buffer.of(value.readUInt8(0) ^ 1), 0, 1, position)
    return
  }
  throw new Error(`No file in ${data} has the value.`)
}

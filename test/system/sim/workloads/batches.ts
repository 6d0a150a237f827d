// Clients that send ordered batches with every kind of write, and retry them at any node. Each client has a
// counter of its own, whose values show a write that was swapped, lost or applied twice (rules 16 and 18).

import assert from 'node:assert/strict'
import type { CommandResults } from '../../../../src/node/writes/calls.ts'
import { TrivetError } from '../../../../src/protocol/errors.ts'
import { type DataCommand, withRequestId } from '../../../../src/service/idempotency.ts'
import type { Command, Operation } from '../../../../src/store/model/commands.ts'
import type { Outcome } from '../../../../src/store/model/outcomes.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import { type Cluster, token } from '../cluster.ts'

/** A write, and the counter after it. */
type Write = { readonly command: DataCommand; readonly counter: bigint }

const store = 'default'

export class BatchClients {
  readonly #cluster: Cluster
  readonly #random: Random
  readonly #running: Promise<PromiseSettledResult<void>[]>
  #isStopped = false

  constructor(cluster: Cluster) {
    this.#cluster = cluster
    this.#random = cluster.world.random()
    this.#running = Promise.allSettled(['x', 'y', 'z'].map((client) => this.#loop(client)))
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    for (const ended of await this.#running) if (ended.status === 'rejected') throw ended.reason
  }

  async #loop(client: string): Promise<void> {
    const random = this.#random
    const session = client.repeat(22)
    for (let isOpen = false; !isOpen && !this.#isStopped;)
      isOpen = (await this.#send([{ type: 'openSession', token, session }])).some((one) => 'value' in one)
    let counter = 0n
    for (let seq = 0; !this.#isStopped;) {
      const acked = seq
      const writes = Array.from({ length: 2 + random.below(8) }, (): Write => {
        const write = this.#draw(Buffer.from(`batch ${client}`), counter)
        counter = write.counter
        seq++
        const id = random.happens(0.3)
          ? ({ type: 'key', key: `batch-${client}-${seq}` } as const)
          : ({ type: 'session', session, seq, acked } as const)
        return { command: withRequestId(write.command, id), counter }
      })
      await this.#sendUntilDecided(writes)
    }
  }

  #draw(key: Buffer, counter: bigint): Write {
    const number = BigInt(this.#random.below(1e6))
    const set = {
      type: 'set',
      store,
      key,
      value: Buffer.from(`${number}`),
      contentType: 'text/plain',
    } as const
    const increment = { type: 'increment', store, key, delta: number } as const
    const clear = { type: 'deletePrefix', store, prefix: key } as const
    const remove = { type: 'delete', store, key } as const
    const transaction = (...then: Operation[]) =>
      ({ type: 'transaction', token, if: [], then, else: [] }) as const
    return this.#random.pick<Write>([
      { command: { ...set, token, conditions: [] }, counter: number },
      { command: { ...remove, token, conditions: [] }, counter: 0n },
      { command: { ...clear, type: 'deleteRange', token }, counter: 0n },
      { command: transaction(clear, increment), counter: number },
      // The log packs the sets and deletes of these two.
      { command: transaction(set, remove, increment), counter: number },
      { command: transaction(remove, set, increment), counter: 2n * number },
      { command: transaction(increment), counter: counter + number },
      { command: { ...increment, token, conditions: [] }, counter: counter + number },
      { command: { ...increment, token, conditions: [], delta: 1n }, counter: counter + 1n },
    ])
  }

  async #sendUntilDecided(writes: readonly Write[]): Promise<void> {
    for (let open = writes; open.length > 0 && !this.#isStopped;) {
      const results = await this.#send(open.map(({ command }) => command))
      const isResponseLost = this.#random.happens(0.2)
      open = open.filter((write, at) => {
        const result = results[at]
        if (isResponseLost || result === undefined || 'error' in result) return true
        this.#check(write, result.value.outcome)
        return false
      })
    }
  }

  #check({ counter }: Write, outcome: Outcome): void {
    assert.notEqual(outcome.type, 'refused')
    const last = outcome.type === 'transaction' ? outcome.results.at(-1) : outcome
    if (last?.type === 'incremented')
      assert.equal(last.value, counter, 'the writes of a batch take effect once, and in order')
    this.#cluster.count(outcome.replayed === true ? 'replayed writes of batches' : 'writes of batches')
  }

  async #send(commands: readonly Command[]): Promise<CommandResults> {
    const cluster = this.#cluster
    const random = this.#random
    await cluster.world.sleep(1 + 20 * random.next())
    const wait = { deadline: cluster.world.now + random.pick([15, 100, 2000, 2000]), isOrdered: true }
    try {
      return await cluster.within(random.pick(cluster.ids), (node) => node.executeMany(commands, wait))
    } catch (error) {
      if (error instanceof TrivetError || / (does not run|has ended)$/.test(String(error))) return []
      throw error
    }
  }
}

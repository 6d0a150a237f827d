// Clients that attach pairs of keys to short leases, in a store whose quotas are too small for all of them.
// The oracle applies the same log to the model. So a lease that ends at a different entry, or a different
// quota decision, shows up as a wrong revision.

import { TrivetError } from '../../../../src/protocol/errors.ts'
import type { Command } from '../../../../src/store/model/commands.ts'
import type { Outcome } from '../../../../src/store/model/outcomes.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import { type Cluster, leasedStore, token } from '../cluster.ts'

const store = leasedStore.name

export class LeaseClients {
  readonly #cluster: Cluster
  readonly #random: Random
  readonly #running: Promise<unknown>
  #rounds = 0
  #isStopped = false

  constructor(cluster: Cluster) {
    this.#cluster = cluster
    this.#random = cluster.world.random()
    this.#running = Promise.all([this.#loop(), this.#loop()])
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#running
  }

  async #loop(): Promise<void> {
    while (!this.#isStopped) {
      await this.#cluster.world.sleep(100 * this.#random.next())
      await this.#runRound().catch((error: unknown) => {
        if (!(error instanceof TrivetError) && !/ (does not run|has ended)$/.test(String(error))) throw error
      })
    }
  }

  async #runRound(): Promise<void> {
    const random = this.#random
    const round = this.#rounds++
    const lease = round.toString(16).padStart(32, '0')
    const ttl = random.pick([60, 300])
    const keys = ['a', 'b'].map((name) => Buffer.from(`${round}/${name}`))
    const content = { value: Buffer.alloc(random.below(70)), contentType: 'text/plain' }
    const then = keys.map((key) => ({ type: 'set', store, key, ...content, ttl: { lease } }) as const)
    await this.#execute({ type: 'grantLease', token, lease, ttl })
    const written = await this.#execute({ type: 'transaction', token, if: [], then, else: [] })
    if (written.type === 'refused') return this.#cluster.count(written.code)
    await this.#cluster.world.sleep(ttl * random.next())
    const renewed = await this.#execute({ type: 'renewLease', token, lease })
    if (renewed.type !== 'leaseRenewed') return this.#read(keys, 'ended')
    this.#cluster.count('renewed leases')
    await this.#cluster.world.sleep(ttl * random.next())
    await this.#read(keys, renewed.expires)
    if (random.happens(0.5)) return
    const prefix = Buffer.from(`${round}/`)
    const ended = await this.#execute(
      random.happens(0.5)
        ? { type: 'revokeLease', token, lease }
        : { type: 'deleteRange', token, store, prefix },
    )
    if (ended.type === 'refused' && ended.code === 'range-too-large') return this.#cluster.count(ended.code)
    await this.#read(keys, 'ended')
  }

  async #execute(command: Command): Promise<Outcome> {
    const { ids, world } = this.#cluster
    const deadline = world.now + 500
    return (await this.#cluster.within(this.#random.pick(ids), (node) => node.execute(command, { deadline })))
      .outcome
  }

  /**
   * Checks that the keys of a lease exist or have vanished together. `expires` is the log time at which the
   * lease ends.
   */
  #read(keys: readonly Buffer[], expires: number | 'ended'): Promise<void> {
    const { ids, world, observer } = this.#cluster
    return this.#cluster.within(this.#random.pick(ids), async (node) => {
      await node.barrier({ deadline: world.now + 500 })
      const found = (await node.state.getAll(store, keys)).filter((item) => item !== undefined).length
      // The state machine is fetched after the read, because the state may have been reopened while the read
      // waited.
      const { machine } = node.internals ?? {}
      const allowed =
        expires === 'ended' ? [0] : machine !== undefined && machine.time < expires ? [2] : [0, 2]
      if (!allowed.includes(found))
        observer.reportViolation(
          'the keys of a lease vanish together, at its end',
          `${node.id} has ${found} of ${keys.join()}`,
        )
    })
  }
}

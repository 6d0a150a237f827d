// Clients that send the random commands of the replay test to their own stores, under tiny limits. The oracle
// applies the same log to the model, so a different decision about a limit shows up as a wrong revision.

import { TrivetError } from '../../../../src/protocol/errors.ts'
import type { Command } from '../../../../src/store/model/commands.ts'
import { asWallTime } from '../../../../src/store/model/times.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import { CommandSource, type CommandTarget } from '../../replay/commands.ts'
import { type Cluster, tenantStore, token } from '../cluster.ts'

/**
 * The command types that these clients never send. Only a leader proposes the first six, and the model does
 * not support restores.
 */
const without = [
  'expire',
  'collect',
  'collectRange',
  'trimHistory',
  'limitHistory',
  'raiseValueLimit',
  'evaluate',
  'restore',
] as const

/** After this many commands, a client switches to a new random mix of commands. */
const commandsOfSource = 50

export class TenantClients {
  readonly #cluster: Cluster
  readonly #random: Random
  readonly #running: Promise<unknown>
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
    const cluster = this.#cluster
    const random = this.#random
    let id = ''
    const state: CommandTarget['state'] = () => {
      const { state, internals: inside, time } = cluster.node(id)
      return {
        time: inside?.machine?.time ?? time,
        clusterId: inside?.machine?.clusterId ?? '',
        commandVersion: state.versionInForce,
        lastApplied: state.lastApplied,
        clocks: { offsets: state.offsets },
        catalog: state,
        reads: state,
        garbage: {
          findExpiredItems: async () => ({ records: [], tokens: [] }),
          droppedStoreNumbers: () => [],
        },
      }
    }
    while (!this.#isStopped) {
      const source = new CommandSource(random, { state, admin: token, store: tenantStore, without })
      for (let left = commandsOfSource; left > 0 && !this.#isStopped; left--) {
        await cluster.world.sleep(20 * random.next())
        id = random.pick(cluster.ids)
        await this.#send(id, source).catch((error: unknown) => {
          if (!(error instanceof TrivetError) && !/ (does not run|has ended)$/.test(String(error)))
            throw error
        })
      }
    }
  }

  /** Replaces some TTLs by the wall time at which they would end, which apply must convert (rule 23). */
  #withAbsoluteExpiry(command: Command): Command {
    if (command.type !== 'set' && command.type !== 'touch') return command
    if (typeof command.ttl !== 'number' || this.#random.happens(0.5)) return command
    const { world, logTime } = this.#cluster
    this.#cluster.count('absolute expiries')
    const until = asWallTime(world.wallClock + (logTime.wallErrorMs ?? 0) + command.ttl)
    return { ...command, ttl: { until } }
  }

  async #send(id: string, source: CommandSource): Promise<void> {
    const cluster = this.#cluster
    const { outcome } = await cluster.within(id, async (node) =>
      node.execute(this.#withAbsoluteExpiry(await source.next()), { deadline: cluster.world.now + 300 }),
    )
    cluster.count('commands of tenants')
    if (outcome.type === 'refused' && outcome.limit !== undefined)
      cluster.count(`at a limit: ${outcome.field ?? outcome.code}`)
  }
}

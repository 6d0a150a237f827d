// Clients that run their reads and transactions as scripts, alongside plain writes to the same keys
// (`safety.md`, rules 30 and 31).

import { Pool } from '../../../../src/budget/pool.ts'
import type { Node } from '../../../../src/node/node.ts'
import { type Clock, realClock } from '../../../../src/runtime/clock.ts'
import { Authorizer } from '../../../../src/service/authorizer.ts'
import { Scripts } from '../../../../src/service/scripts/scripts.ts'
import { TokenLoad } from '../../../../src/service/token-load.ts'
import type { History } from '../../../../src/testing/linearizability/history.ts'
import type {
  KeyResult,
  Operation,
  Result,
  TransactionStep,
} from '../../../../src/testing/linearizability/key-value.ts'
import type { Process } from '../../../../src/testing/simulator/process.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import {
  execute,
  type Instruction,
  interpreterOf,
  repliesOf,
  scriptOf,
} from '../../../service/scripts/language.ts'
import { note, use } from '../../../testing/linearizability/clients.ts'
import { type Cluster, token } from '../cluster.ts'

const counter = 'program count'
const pair = ['program a', 'program b']
export const scriptKeys: readonly string[] = [counter, ...pair]

const limits = { keyBytes: 4096, valueBytes: 4096 }
/** The memory pool for scripts. It is large, because waiting for memory would use a real timer. */
const memory = {
  name: 'programs',
  unit: 'bytes',
  capacity: 2 ** 30,
  share: 2 ** 30,
  overdraft: 0,
  free: 2 ** 30,
} as const

/**
 * The clients that run scripts. Their calls go into the history, and are checked for linearizability like all
 * others.
 */
export class ScriptClients {
  readonly #cluster: Cluster
  readonly #history: History
  readonly #random: Random
  readonly #pool = new Pool(memory)
  readonly #scripts = new WeakMap<Node, Scripts>()
  readonly #running: Promise<unknown>
  #isStopped = false

  constructor(cluster: Cluster, history: History) {
    this.#cluster = cluster
    this.#history = history
    this.#random = cluster.world.random()
    this.#running = Promise.all(['p1', 'p2', 'p3', 'p4'].map((client) => this.#loop(client)))
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#running
  }

  async #loop(client: string): Promise<void> {
    const cluster = this.#cluster
    const history = this.#history
    const random = this.#random
    for (let round = 0; !this.#isStopped; round++) {
      // All clients wake up at the same times, so that their scripts conflict.
      await cluster.world.sleep(100 - (Math.floor(cluster.world.now) % 100))
      const node = random.pick(cluster.ids)
      const steps = draw(random, `${client}-${round}`)
      const [first] = steps
      if (first !== undefined && random.happens(0.25)) {
        await use({ cluster, history }, { client, node, operation: first }, 1500)
        continue
      }
      const operation: Operation =
        first !== undefined && steps.length === 1 ? first : { type: 'transaction', steps }
      const invocation = history.invoke({ client, node, operation })
      try {
        const replies = await cluster.within(node, (own, process) =>
          this.#run(this.#scriptsOf(own, process), steps),
        )
        const results = steps.map((step, at) => resultOf(step, replies[at]))
        const whole: Result = { type: 'done', results }
        invocation.ok((operation === first ? results[0] : undefined) ?? whole)
        cluster.count('programs')
      } catch (error) {
        note(invocation, operation, error)
      }
    }
  }

  async #run(scripts: Scripts, steps: readonly TransactionStep[]): Promise<readonly unknown[]> {
    const deadline = this.#cluster.world.now + 1500
    const caller = {
      tokenHash: token,
      store: 'default',
      deadline,
      reservation: this.#pool.reservation(token),
      memoryTimeoutMs: 0,
    }
    const instructions = steps.map(instructionOf)
    const script = scriptOf(instructions)
    const isReadOnly = steps.every(({ type }) => type === 'get')
    if (isReadOnly && this.#random.happens(0.4)) {
      const view = await scripts.read(caller, script)
      return instructions.map((one) => execute(one, view))
    }
    const keys = script.keys.filter(() => this.#random.happens(0.8))
    return repliesOf(await scripts.run(caller, { ...script, keys, isReadOnly }))
  }

  #scriptsOf(node: Node, process: Process): Scripts {
    const known = this.#scripts.get(node)
    if (known !== undefined) return known
    const random = this.#random
    const { world } = this.#cluster
    const clock: Clock = {
      ...realClock,
      monotonic: () => world.now,
      sleep: (ms) => process.sleep(ms),
      turn: () => process.sleep(0),
    }
    const tokenLoad = new TokenLoad(node, () => 'nobody reads the load')
    const scripts = new Scripts({
      node,
      auth: new Authorizer(node, { limits, initialTokens: [], clock, tokenLoad }),
      limits,
      budget: { scripts: this.#pool },
      // Some evaluations take longer than the leader's key locks last.
      interpreter: interpreterOf(({ jobs }) => {
        if (jobs.length > 1) this.#cluster.count('programs in a batch')
        return process.sleep(random.happens(0.05) ? 150 : random.pick([0, 1, 20]))
      }),
      clock,
      random: random.next,
    })
    // Some nodes do not evaluate scripts for other nodes.
    if (random.happens(0.2)) scripts.close()
    this.#scripts.set(node, scripts)
    return scripts
  }
}

function draw(random: Random, value: string): readonly TransactionStep[] {
  if (random.happens(0.5)) return [{ type: 'increment', key: counter, by: 1 }]
  const types = random.pick([
    ['get', 'get'],
    ['get', 'get'],
    ['set', 'set'],
    ['set', 'set'],
    ['set', 'get'],
    ['delete', 'get'],
  ] as const)
  return random.shuffled(pair).map((key, at) => {
    const type = types[at] ?? 'get'
    return type === 'set' ? { type, key, value: `${value}-${at}` } : { type, key }
  })
}

function instructionOf(step: TransactionStep): Instruction {
  if (step.type === 'touch') throw new Error('No program touches a key')
  return step.type === 'set' ? ['set', step.key, step.value] : [step.type, step.key]
}

function resultOf({ type }: TransactionStep, reply: unknown): KeyResult {
  if (type === 'increment') return { type: 'counted', value: Number(reply) }
  if (type === 'delete') return { type: 'deleted', existed: reply === true }
  if (type === 'set') return { type: 'written' }
  return reply === null ? { type: 'absent' } : { type: 'found', value: String(reply) }
}

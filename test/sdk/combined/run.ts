// One run: nine pairs of SDK features, each pair with its own keys and route, go through one disruptive
// event. The seed decides everything.

import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/sdk/index.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { World } from '../../../src/testing/simulator/world.ts'
import { VirtualClock } from '../../../src/testing/virtual-time/clock.ts'
import { Overrides } from '../../../src/testing/virtual-time/overrides.ts'
import { installRandomness } from '../../../src/testing/virtual-time/randomness.ts'
import { catchUncaught } from '../../../src/testing/virtual-time/run.ts'
import { Actor, isTrackedKey, type Pair, type Run } from './actor.ts'
import { type Event, type EventName, events, serviceToken } from './events.ts'
import { newJob, writeIdOf } from './model.ts'
import { type PartName, parts } from './parts.ts'
import { dispatcherSymbols, Network, type Route, routes, setGlobalPool } from './routes.ts'
import { Site } from './site.ts'

export type Draw = { readonly first: PartName; readonly second: PartName; readonly route: Route }

export const partNames = Object.keys(parts) as PartName[]
const eventNames = Object.keys(events) as EventName[]

const allPairs = partNames.flatMap((first, at) => partNames.slice(at).map((second) => ({ first, second })))
/** A round of seeds has each pair once, and each event once. */
export const seedsPerRound = eventNames.length
/** This many rounds cover each pair with each route and each event. Then the pairs are shuffled again. */
export const rounds = routes.length * eventNames.length

/** The network delays between the clients and the cluster, in milliseconds for each direction. */
const delays = [0, 20, 200]

export function delayOf(seed: number): number {
  return delays[seed % delays.length] ?? 0
}

/** Draws the event and the pairs of a seed without replacement, so that few seeds cover many combinations. */
export function drawOf(seed: number): { readonly event: EventName; readonly draws: readonly Draw[] } {
  const round = Math.floor((seed - 1) / seedsPerRound)
  const seedInRound = (seed - 1) % seedsPerRound
  const draws = new Random(Math.floor(round / rounds))
    .shuffled(allPairs)
    .map((pair, at) => ({ ...pair, route: routes[(round + at) % routes.length] ?? 'direct' }))
    .filter((_, at) => at % seedsPerRound === seedInRound)
  return { event: eventNames[(round + seedInRound) % eventNames.length] ?? 'failover', draws }
}

/**
 * After the event, every actor has this long to recover. A watch needs 12 s just to notice a silent stream.
 */
const recoveryMs = 25_000
const limitMs = 240_000

/** Runs one seed, and resolves with the problems that it has found. */
export async function runSeed(seed: number, delayMs: number): Promise<readonly string[]> {
  // The simulated world must run in a callback of the event loop, because it cannot run promise callbacks
  // from within a promise callback.
  return new Promise((resolve) => setImmediate(() => resolve(runWorld(seed, delayMs))))
}

function runWorld(seed: number, delayMs: number): readonly string[] {
  const world = new World(seed)
  const clock = new VirtualClock(world)
  const problems: string[] = []
  const fail = (error: unknown) =>
    void problems.push(error instanceof Error ? `${error.stack}` : String(error))
  const install = (overrides: Overrides) => {
    clock.install(overrides)
    installRandomness(overrides, world)
    catchUncaught(overrides, fail)
    for (const symbol of dispatcherSymbols) {
      const real = Reflect.get(globalThis, symbol)
      overrides.onRunEnd(() => Reflect.set(globalThis, symbol, real))
    }
  }
  Overrides.runWith(install, () => {
    let isDone = false
    void runScenario({ seed, delayMs }, new Site(world, fail), problems)
      .catch(fail)
      .then(() => {
        isDone = true
      })
    // Waits for pending immediates too, because a module that queues work behind a `setImmediate` would
    // otherwise block later runs.
    world.run({ deadline: limitMs, done: () => isDone && !clock.hasPendingImmediates, afterEvent: () => {} })
    if (!isDone) problems.push('The run did not end.')
  })
  return problems
}

async function runScenario(
  { seed, delayMs }: { readonly seed: number; readonly delayMs: number },
  site: Site,
  problems: string[],
): Promise<void> {
  const random = site.world.random()
  const network = new Network(site, site.world.random(), delayMs)
  setGlobalPool(network.pool)
  await site.start()
  const { secret } = await site.admin.mintToken(serviceToken)
  const drawn = drawOf(seed)
  const event: Event = events[drawn.event]({ site, network, random, secret, delayMs })
  const ending = new AbortController()
  const never = Number.POSITIVE_INFINITY
  const run: Run = {
    site,
    random,
    event,
    eventBegan: never,
    eventEnded: never,
    ending: ending.signal,
    writes: new Set(),
  }
  const stages = drawn.draws.map((draw, at) => {
    const pair: Pair = { prefix: `pair-${at}/`, problems: [], claims: [] }
    const clientOf = (name: string) =>
      connect({
        endpoints: network.endpointsOf(`${name}-${at}-${seed}`, draw.route),
        token: event.token ?? secret,
      })
    const first = clientOf('first')
    const second = random.happens(0.5) ? first : clientOf('second')
    const label = `${draw.first} and ${draw.second}, ${first === second ? 'one client' : 'two clients'}, ${draw.route}`
    const actors = [
      { part: draw.first, actor: new Actor(`first (${draw.first})`, run, pair, first) },
      { part: draw.second, actor: new Actor(`second (${draw.second})`, run, pair, second) },
    ]
    return { pair, label, actors }
  })
  const pairs = stages.map(({ pair }) => pair)
  const actors = stages.flatMap(({ actors }) => actors)
  const job = JSON.stringify(newJob)
  await site.admin.store('default').setMany(
    pairs.flatMap(
      ({ prefix }) =>
        [
          [`${prefix}count`, '0'],
          [`${prefix}jobs/a`, job],
          [`${prefix}jobs/b`, job],
        ] as const,
    ),
  )

  const working = new Set(actors.map(({ actor }) => actor))
  for (const { part, actor } of actors)
    void parts[part](actor)
      .catch((error: unknown) => actor.reportProblem(String(error)))
      .then(() => working.delete(actor))
  const backgroundWrites = writeInBackground(run, pairs)
  await sleep(2000 + random.below(4000))
  // Leaves several idle connections in each pool, as a busy service has.
  await Promise.all(actors.flatMap(({ actor }) => [actor.client.me(), actor.client.me(), actor.client.me()]))
  await sleep(random.below(100))
  run.eventBegan = site.world.now
  await event.happen().catch((error: unknown) => problems.push(`${event.description}: ${error}`))
  run.eventEnded = site.world.now
  await sleep(recoveryMs)
  ending.abort()
  await backgroundWrites
  for (let n = 0; n < 300 && working.size > 0; n++) await sleep(100)
  for (const actor of working) actor.reportProblem('it hangs')
  await Promise.all(actors.map(({ actor }) => actor.client.close()))

  if (!site.isLost) {
    await site.readHistory()
    for (const pair of pairs) pair.problems.push(...findProblems(run, pair))
  }
  for (const { pair, label } of stages)
    if (pair.problems.length > 0)
      problems.push(
        `${label}; from ${Math.round(run.eventBegan)} to ${Math.round(run.eventEnded)} ms ${event.description}:\n  ${pair.problems.slice(0, 3).join('\n  ')}`,
      )
  await site.admin.close()
  await network.pool.destroy()
  await site.cluster.close()
}

/**
 * Keeps setting and deleting two keys of each pair atomically, so that a pair of two readers has changes to
 * read.
 */
async function writeInBackground({ site, ending, random }: Run, pairs: readonly Pair[]): Promise<void> {
  const store = site.admin.store('default')
  const keys = pairs.flatMap(({ prefix }) => [`${prefix}jobs/x`, `${prefix}jobs/y`])
  for (let price = 0; !ending.aborted; price++) {
    const entries = keys.map((key) => [key, JSON.stringify({ done: [], price, note: '' })] as const)
    if (!site.isLost)
      site.acknowledge((await (price % 3 === 2 ? store.deleteMany(keys) : store.setMany(entries))).revision)
    await sleep(1000 + random.below(3000))
  }
}

function findProblems({ site, writes }: Run, { prefix, claims }: Pair): string[] {
  const states = site.model.statesOf(prefix)
  const forged = states
    .flatMap(({ changes }) => changes)
    .filter(
      (change) =>
        isTrackedKey(change.key) && change.before !== undefined && !writes.has(writeIdOf(change) ?? 0),
    )
  const leftoverKeys = [...(states.at(-1)?.keys.keys() ?? [])].filter(
    (key) => !isTrackedKey(key) && !/^jobs\/[xy]$/.test(key),
  )
  return [
    ...forged
      .slice(0, 1)
      .map(
        ({ revision, key, text }) =>
          `revision ${revision} has changed more of ${key} than its write meant: ${text?.slice(0, 80)}`,
      ),
    ...claims.flatMap((claim) => claim(states) ?? []),
    ...leftoverKeys.map((key) => `${key} is left after all clients have closed`),
  ]
}

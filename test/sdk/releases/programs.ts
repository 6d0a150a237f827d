// Generates small client programs with their surroundings, and runs them with any release of the SDK.

import { AsyncLocalStorage } from 'node:async_hooks'
import { setTimeout as delay } from 'node:timers/promises'
import type * as sdk from '../../../src/sdk/index.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { fetchThrough, type Surroundings } from './surroundings.ts'

type Sdk = typeof sdk

type CallInputs = {
  readonly op: Sdk['op']
  readonly store: sdk.Store
  readonly commit: (...operations: sdk.Operation[]) => Promise<unknown>
  /** A key that only this call writes. */
  readonly own: string
  readonly shared: string
  readonly value: Uint8Array
  readonly options: { readonly idempotencyKey?: string }
}

const calls = {
  set: ({ store, shared, value, options }) => store.set(shared, value, options),
  delete: ({ store, shared, options }) => store.delete(shared, options),
  increment: ({ store, shared, options }) => store.increment(shared, 1, options),
  touch: ({ store, shared, options }) => store.touch(`session/${shared}`, { ttl: '1h', ...options }),
  deleteRange: ({ store, own, options }) => store.deleteRange({ prefix: own }, options),
  import: ({ store, own, options }) =>
    store.setMany(
      Array.from({ length: 100 }, (_, n) => [`${own}${n}`, ''] as const),
      options,
    ),
  'save and point': ({ store, own, shared, value, options }) =>
    store.setMany(
      [
        [own, value],
        [shared, own],
      ],
      options,
    ),
  'save and count': ({ commit, op, store, own, shared, value }) =>
    commit(op.set(store, own, value), op.increment(store, shared)),
  'replace a folder': ({ commit, op, store, shared, value }) =>
    commit(op.deletePrefix(store, `${shared}/`), op.set(store, `${shared}/file`, value)),
} satisfies Record<string, (inputs: CallInputs) => Promise<unknown>>

type Program = Surroundings & {
  /** The program makes these calls in turn, and waits for none of them. */
  readonly kinds: readonly (keyof typeof calls)[]
  readonly callCount: number
  readonly pauseMs: number
  /** This many calls begin at once, before the first pause. */
  readonly burstCalls?: number
  readonly valueKiB: number
  readonly sharedKeys: number
  readonly secrets: number
  readonly hasIdempotencyKeys: boolean
  readonly isNewClient: boolean
  readonly timeoutMs: number
}

/** Most traits are usually plain, because a program with every hardship at once fails with every release. */
export function generateProgram(seed: number): Program {
  const random = new Random(seed)
  const sometimes = <Value>(plain: Value, others: readonly Value[]) =>
    random.happens(0.35) ? random.pick(others) : plain
  const valueKiB = random.pick([0, 1, 20, 100, 100, 300, 600])
  const kind = () =>
    sometimes(
      random.pick(['set', 'save and point', 'save and count'] as const),
      Object.keys(calls) as Program['kinds'],
    )
  return {
    roundTripMs: random.pick([2, 20, 50, 100, 300, 600]),
    commitMs: sometimes(2, [40, 400]),
    uplinkMbits: random.pick([1, 5, 20, 1000, 1000]),
    maxBodyKiB: random.pick([Math.max(128, 1.5 * valueKiB), 1024, 16_384]),
    kinds: Array.from({ length: sometimes(1, [2, 3]) }, kind),
    callCount: 2 + random.below(valueKiB < 100 ? 100 : 40),
    pauseMs: sometimes(0, [10, 50, 200]),
    valueKiB,
    sharedKeys: sometimes(1, [3, 1000]),
    secrets: sometimes(1, [2, 5]),
    hasIdempotencyKeys: random.happens(0.2),
    isNewClient: random.happens(0.3),
    timeoutMs: random.pick([2000, 5000]),
  }
}

/** A service that writes at a steady rate, through an outage or to a node that is too slow. Some calls must fail. */
export function generateService(seed: number, hardship: 'an outage' | 'a slow node' | 'busy keys'): Program {
  const random = new Random(seed)
  const timeoutMs = random.pick([2000, 5000])
  const plain = {
    roundTripMs: random.pick([2, 20, 50]),
    commitMs: random.pick([2, 40]),
    uplinkMbits: 1000,
    maxBodyKiB: 16_384,
    kinds: [random.pick(['set', 'increment', 'save and count'] as const)],
    valueKiB: 0,
    secrets: 1,
    hasIdempotencyKeys: false,
    isNewClient: false,
    timeoutMs,
  }
  if (hardship === 'an outage') {
    const forMs = (timeoutMs * (5 + random.below(random.pick([16, 16, 50])))) / 10
    const outage = { type: random.pick(['silent', 'no-leader'] as const), afterMs: 500, forMs }
    return {
      ...plain,
      outage,
      callCount: 200,
      pauseMs: (forMs + 1000) / 200,
      sharedKeys: random.pick([1, 3, 1000]),
    }
  }
  // Writes of different keys queue only behind a session's 1,024 writes in flight, so they need higher rates.
  const hasBusyKeys = hardship === 'busy keys'
  const writesPerTimeout = random.pick(
    hasBusyKeys ? [25, 50, 50, 100, 250] : [750, 1000, 1500, 2000, 3000, 4000],
  )
  const callsPerTimeout =
    writesPerTimeout * random.pick(hasBusyKeys ? [0.8, 1.2, 1.5, 2, 3, 5] : [1.2, 1.5, 2])
  const burstCalls = writesPerTimeout * random.pick([0, 0, 1, 2])
  const callCount = burstCalls + Math.round((hasBusyKeys ? 10 : 5) * callsPerTimeout)
  return {
    ...plain,
    kinds: hasBusyKeys ? plain.kinds : ['set'],
    writesPerSecond: (1000 * writesPerTimeout) / timeoutMs,
    burstCalls,
    callCount,
    pauseMs: timeoutMs / callsPerTimeout,
    sharedKeys: hasBusyKeys ? random.pick([1, 1, 3, 10, writesPerTimeout / 5]) : callCount,
  }
}

/**
 * Describes how `candidate` completes far fewer calls than a release. The margin is for the writes that it does not
 * send in the last tenth of their timeout. Must be called in virtual time.
 */
export async function findLoss(
  candidate: Sdk,
  releases: Readonly<Record<string, Sdk>>,
  program: Program,
): Promise<string | undefined> {
  const completedBy = async (sdk: Sdk) =>
    program.callCount - (await runProgram(sdk, program)).errorCodes.length
  const completed = await completedBy(candidate)
  if (completed >= 0.85 * program.callCount) return undefined
  for (const [version, release] of Object.entries(releases)) {
    const completedBefore = await completedBy(release)
    if (completed < Math.min(0.85 * completedBefore, completedBefore - costOfDoubt(program)))
      return `${completed} calls succeed, and ${completedBefore} with ${version}: ${JSON.stringify(program)}`
  }
  return undefined
}

/**
 * If a burst swamps a node, the client takes the first two timeouts for an outage.
 * Returns how many calls that may cost. That number does not grow with the duration of the program.
 */
function costOfDoubt({ timeoutMs, burstCalls, writesPerSecond = 0 }: Program): number {
  return burstCalls ? (2 * timeoutMs * writesPerSecond) / 1000 : 0
}

/**
 * Describes how `candidate` fails a program that a release completes with time to spare. The timeout is fitted to
 * that release, because a program that is far from its timeout shows nothing. Must be called in virtual time.
 */
export async function findBreak(
  candidate: Sdk,
  releases: Readonly<Record<string, Sdk>>,
  generated: Program,
): Promise<string | undefined> {
  // A new client needs one more round trip than 0.6.0, in which it measures its link.
  const timeoutFor = ({ longestCallMs }: Run) =>
    Math.ceil(1.5 * (longestCallMs + generated.roundTripMs + generated.commitMs))
  if ((await runProgram(candidate, generated)).errorCodes.length === 0) return undefined
  for (const [version, release] of Object.entries(releases)) {
    if (version === '0.5.0' && needsUnorderedIncrements(generated)) continue
    const patientRun = await runProgram(release, { ...generated, timeoutMs: 30_000 })
    if (patientRun.errorCodes.length > 0) continue
    const program = { ...generated, timeoutMs: Math.max(generated.timeoutMs, timeoutFor(patientRun)) }
    const { errorCodes } = await runProgram(candidate, program)
    if (errorCodes.length > 0 && (await runProgram(release, program)).errorCodes.length === 0)
      return `${errorCodes.length} calls fail (${[...new Set(errorCodes)]}), and none with ${version}: ${JSON.stringify(program)}`
  }
  return undefined
}

/**
 * 0.5.0 sent transactions that share only a counter in parallel. Since 0.6.0 those of one secret keep their order,
 * so each round trip carries only one body of them.
 */
function needsUnorderedIncrements({ kinds, callCount, valueKiB, maxBodyKiB }: Program): boolean {
  return kinds.includes('save and count') && callCount * valueKiB > Math.min(maxBodyKiB, 4096)
}

type Run = { readonly errorCodes: readonly string[]; readonly longestCallMs: number }

/** Must be called in virtual time. */
export async function runProgram({ connect, op }: Sdk, program: Program): Promise<Run> {
  const user = new AsyncLocalStorage<number>()
  using _ = seedMathRandom()
  await using client = connect({
    endpoints: ['http://proxy.invalid'],
    token: program.secrets === 1 ? 'secret' : () => `secret-${user.getStore() ?? 0}`,
    timeout: program.timeoutMs,
    fetch: fetchThrough(program),
  })
  const store = client.store('default')
  if (!program.isNewClient) await store.set('first', '')
  const value = new Uint8Array(1024 * program.valueKiB)
  const errorCodes: string[] = []
  let longestCallMs = 0
  const call = async (n: number): Promise<void> => {
    const pauseCount = Math.max(0, n - (program.burstCalls ?? 0))
    // Calls begin in steps of 10 ms, because a request for each call of a flood would take the test's time.
    if (program.pauseMs > 0) await delay(10 * Math.round((pauseCount * program.pauseMs) / 10))
    const options = program.hasIdempotencyKeys ? { idempotencyKey: `${n}` } : {}
    const commit: CallInputs['commit'] = (...operations) =>
      client
        .transaction()
        .onSuccess(...operations)
        .commit(options)
    const inputs = {
      op,
      store,
      commit,
      own: `own/${n}/`,
      shared: `${n % program.sharedKeys}`,
      value,
      options,
    }
    const makeCall: (inputs: CallInputs) => Promise<unknown> =
      calls[program.kinds[n % program.kinds.length] ?? 'set']
    const startedAt = performance.now()
    await user.run(n % program.secrets, makeCall, inputs).catch((error: sdk.TrivetError) => {
      // Any other error is a fault of the model, and would hide the program from the comparison.
      if (!/timed out|not sent|within|no response/i.test(error.message)) throw error
      errorCodes.push(error.code)
    })
    longestCallMs = Math.max(longestCallMs, performance.now() - startedAt)
  }
  await Promise.all(Array.from({ length: program.callCount }, (_, n) => call(n)))
  return { errorCodes, longestCallMs }
}

/** Without a seed, the jitter of the backoff makes two runs through an outage differ by a tenth. */
function seedMathRandom(): Disposable {
  const original = Math.random
  const random = new Random(1)
  Math.random = () => random.below(1000) / 1000
  return {
    [Symbol.dispose]: () => {
      Math.random = original
    },
  }
}

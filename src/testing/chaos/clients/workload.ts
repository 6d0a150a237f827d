// The main workload of a chaos run: clients that read and write through all nodes, by REST, the SDK and the
// Redis protocol. They record their calls and results in the history.

import { setTimeout as delay } from 'node:timers/promises'
import { messageOf } from '../../../protocol/errors.ts'
import { eventually } from '../../eventually.ts'
import type { CallRequest, History, Invocation } from '../../linearizability/history.ts'
import type { Condition, Result, Transaction, TransactionStep } from '../../linearizability/key-value.ts'
import { Random } from '../../simulator/random.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'
import { shuffled } from '../faults/fault.ts'
import { chooseLargeSize, counterKeys, keySetAt, largeKeys } from './keys.ts'
import { readManyByRest, readOnlyTransactionOf } from './many-reads.ts'
import { type RedisCall, RedisClient } from './redis-client.ts'
import { type CallOutcome, callRest, callRestWithRetries, type KeyCall, SdkClient } from './rest-client.ts'
import { chooseValueSize, valueName } from './values.ts'

/** A response that the API's contract does not permit, or a value that no client has written. */
export type UnexpectedResponse = {
  readonly time: number
  readonly client: string
  readonly text: string
  /** Whether the response was missing, rather than wrong. */
  readonly isTimeout?: true
}

/**
 * After this many calls, the clients switch to a fresh set of keys. Otherwise calls with
 * an unknown outcome would pile up on the same keys, and make the linearizability check slow.
 */
const callsPerKeySet = 1200

/** The fraction of calls that read several keys. */
const multiKeyReadFraction = 0.06

/**
 * The fraction of REST and SDK reads that accept a stale result. Each such read picks its `maxStale` from
 * `maxStaleChoicesMs`.
 */
const staleReadFraction = 0.3
const maxStaleChoicesMs = [20, 100, 500]

type CallOrigin = Omit<CallRequest, 'operation'>

/**
 * Generates a new test value, optionally of a given size. It returns the value's short name, from which
 * `encodeValue` builds the bytes.
 */
type ValueGenerator = (bytes?: number) => string

type WorkloadOptions = {
  readonly seed: number
  readonly clients: number
  /** The total number of calls per second, over all clients. */
  readonly rate: number
  readonly largeKeyScale: number
  /** Milliseconds since the run began. */
  readonly now: () => number
}

export class Workload {
  readonly unexpectedResponses: UnexpectedResponse[] = []
  /** The highest revision that a call on one key has returned. */
  highestAcknowledgedRevision = 0
  readonly #cluster: ProcessCluster
  readonly #history: History
  readonly #options: WorkloadOptions
  readonly #runningClients: Promise<void>[] = []
  #callCount = 0
  #isStopping = false

  constructor(cluster: ProcessCluster, history: History, options: WorkloadOptions) {
    this.#cluster = cluster
    this.#history = history
    this.#options = options
  }

  /** All keys that were used so far. */
  get keys(): readonly string[] {
    const keySetCount = Math.ceil(this.#callCount / callsPerKeySet)
    const keysOfAllKeySets = Array.from({ length: keySetCount }, (_, keySetIndex) => keySetAt(keySetIndex))
    return [...keysOfAllKeySets.flat(), ...counterKeys, ...largeKeys]
  }

  /** Writes the initial values of the large keys. */
  async writeLargeKeys(): Promise<void> {
    const random = new Random(this.#options.seed)
    const newValue = valueGeneratorOf('first', random)
    const writes = largeKeys
      .map((key) => ({
        key,
        bytes: chooseLargeSize(key, random, this.#options.largeKeyScale),
        node: random.pick(this.#cluster.ids),
      }))
      .values()
    const writerLoops = Array.from({ length: 8 }, async (_, clientIndex) => {
      for (const { key, bytes, node } of writes) {
        await eventually(
          () => `${key} to be written; the last error was ${this.#lastErrorReason()}`,
          () =>
            this.#recordRestCall(`first-${clientIndex + 1}`, node, {
              type: 'set',
              key,
              value: newValue(bytes),
            }),
        )
      }
    })
    await Promise.all(writerLoops)
  }

  #lastErrorReason(): string | undefined {
    return this.#history.events.findLast((event) => 'reason' in event)?.reason
  }

  start(): void {
    for (let clientIndex = 0; clientIndex < this.#options.clients; clientIndex++) {
      this.#runningClients.push(
        clientIndex % 4 === 3 ? this.#runRedisClient(clientIndex) : this.#runClient(clientIndex),
      )
    }
    // `stop` reports a client's error. Until then the error must not count as an unhandled rejection.
    for (const runningClient of this.#runningClients) runningClient.catch(() => {})
  }

  /** Stops the clients. Resolves when their last calls have ended. */
  async stop(): Promise<void> {
    this.#isStopping = true
    await Promise.all(this.#runningClients)
  }

  /** Reads every key through every node, after all other clients have stopped. */
  async readAllKeys(): Promise<void> {
    const readerLoops = this.#cluster.ids.flatMap((node) => {
      const keys = this.keys.values()
      return Array.from({ length: 4 }, async (_, clientIndex) => {
        for (const key of keys) {
          const client = `last-${clientIndex + 1}`
          const result = await this.#recordRestCall(client, node, { type: 'get', key })
          if (result === undefined)
            this.unexpectedResponses.push({
              time: this.#options.now(),
              client,
              text: `${key} could not be read through ${node} at the end`,
              isTimeout: true,
            })
        }
      })
    })
    await Promise.all(readerLoops)
  }

  async #runClient(clientIndex: number): Promise<void> {
    const { seed, clients, rate, largeKeyScale } = this.#options
    const random = new Random(seed * 1009 + clientIndex)
    const sdkClient = clientIndex % 2 === 1 ? new SdkClient(this.#cluster) : undefined
    const retriesWrites = clientIndex % 4 === 2
    const client = `${sdkClient !== undefined ? 'sdk' : retriesWrites ? 'again' : 'rest'}-${clientIndex + 1}`
    const pauseMs = (1000 * clients) / rate
    /** The last version of each key that this client has seen, for its conditional writes. */
    const seenVersions = new Map<string, number>()
    const newValue = valueGeneratorOf(client, random)
    let nextCallAt = performance.now() + random.next() * pauseMs
    for (let round = 1; !this.#isStopping; round++) {
      await delay(Math.max(0, nextCallAt - performance.now()))
      // Schedule the next call. A client that has fallen behind after a slow response skips the missed calls,
      // instead of sending them in a burst.
      nextCallAt = Math.max(nextCallAt, performance.now() - pauseMs) + pauseMs * (0.5 + random.next())
      const keySetIndex = Math.floor(this.#callCount++ / callsPerKeySet)
      const key = random.pick(keySetAt(keySetIndex))
      const nodes = shuffled(this.#cluster.ids, random)
      const [node = 'none'] = nodes
      const stalenessBoundMs = random.happens(staleReadFraction) ? random.pick(maxStaleChoicesMs) : undefined
      if (random.happens(multiKeyReadFraction)) {
        const isAtomic = random.happens(0.5)
        const keys = chooseReadKeys(random, keySetIndex, isAtomic)
        await this.#recordMultiKeyRead(
          { client, node: sdkClient === undefined ? node : 'any', maxStale: stalenessBoundMs },
          { keys, isAtomic },
          () =>
            sdkClient?.readMany(keys, isAtomic, stalenessBoundMs) ??
            readManyByRest(this.#cluster, { node, keys, isAtomic, maxStale: stalenessBoundMs }),
        )
        continue
      }
      if (sdkClient !== undefined && random.happens(0.15)) {
        const transaction = random.happens(0.4)
          ? chooseRangeTransaction(random, {
              keySetIndex,
              newValue,
              revision: this.highestAcknowledgedRevision,
            })
          : chooseTransaction(random, { keySetIndex, newValue, seenVersions })
        const result = await this.#recordCall({ client, node: 'any', operation: transaction }, () =>
          sdkClient.execute(transaction),
        )
        if (result === undefined) await delay(20)
        continue
      }
      const operation =
        chooseLongLivedKeyCall(random, newValue, largeKeyScale) ??
        chooseKeyCall(random, { key, value: newValue(), seenVersion: seenVersions.get(key) })
      const maxStale = operation.type === 'get' ? stalenessBoundMs : undefined
      const result =
        sdkClient !== undefined
          ? await this.#recordCall({ client, node: 'any', operation, maxStale }, () =>
              sdkClient.execute(operation, maxStale),
            )
          : retriesWrites && operation.type !== 'get'
            ? await this.#recordCall({ client, node, operation }, () =>
                callRestWithRetries(this.#cluster, nodes.slice(0, 3), operation, `${client}.${round}`),
              )
            : await this.#recordRestCall(client, node, operation, maxStale)
      if (result === undefined) await delay(20)
      else if ('version' in result && result.version !== undefined)
        seenVersions.set(operation.key, result.version)
      else seenVersions.delete(operation.key)
    }
    await sdkClient?.close()
  }

  async #runRedisClient(clientIndex: number): Promise<void> {
    const { seed, clients, rate, largeKeyScale } = this.#options
    const random = new Random(seed * 1009 + clientIndex)
    const redisClient = new RedisClient(this.#cluster, (nodes) => random.pick(nodes))
    const client = `redis-${clientIndex + 1}`
    const pauseMs = (1000 * clients) / rate
    const newValue = valueGeneratorOf(client, random)
    while (!this.#isStopping) {
      await delay(pauseMs * (0.5 + random.next()))
      const keySetIndex = Math.floor(this.#callCount++ / callsPerKeySet)
      if (random.happens(multiKeyReadFraction)) {
        const keys = chooseReadKeys(random, keySetIndex, true)
        await this.#recordMultiKeyRead({ client, node: 'any' }, { keys, isAtomic: true }, () =>
          redisClient.readMany(keys),
        )
        continue
      }
      const operation =
        chooseLongLivedKeyCall(random, newValue, largeKeyScale) ??
        chooseRedisOperation(random, { keySetIndex, newValue })
      await this.#recordCall({ client, node: 'any', operation }, () => redisClient.execute(operation))
    }
    redisClient.close()
  }

  #recordRestCall(
    client: string,
    node: string,
    operation: KeyCall,
    maxStale?: number,
  ): Promise<Result | undefined> {
    return this.#recordCall({ client, node, operation, maxStale }, () =>
      callRest(this.#cluster, node, operation, { maxStale }),
    )
  }

  /**
   * Records a read of several keys in the history: as one call if it is atomic, and otherwise as one call for
   * each key.
   */
  async #recordMultiKeyRead(
    caller: CallOrigin,
    { keys, isAtomic }: { readonly keys: readonly string[]; readonly isAtomic: boolean },
    read: () => Promise<CallOutcome>,
  ): Promise<void> {
    // Defer the request by a microtask, because the history must record the start of each call before the
    // request is sent.
    const response = Promise.resolve().then(read)
    const outcomeOf = async (keyIndex?: number): Promise<CallOutcome> => {
      const requestOutcome = await response
      // Record a read with an unknown outcome as failed, which means "no effect", because a read never has an
      // effect.
      if (requestOutcome.type !== 'ok') return { type: 'fail', reason: requestOutcome.reason }
      const results = requestOutcome.result.type === 'done' ? requestOutcome.result.results : []
      const result = keyIndex === undefined ? requestOutcome.result : results[keyIndex]
      if (result === undefined || results.length !== keys.length)
        throw new Error(`${results.length} results for ${keys.length} keys`)
      return { type: 'ok', result }
    }
    if (isAtomic) await this.#recordCall({ ...caller, operation: readOnlyTransactionOf(keys) }, outcomeOf)
    else
      await Promise.all(
        keys.map((key, keyIndex) =>
          this.#recordCall({ ...caller, operation: { type: 'get', key } }, () => outcomeOf(keyIndex)),
        ),
      )
  }

  async #recordCall(
    request: CallOrigin & { readonly operation: KeyCall | Transaction },
    sendCall: () => Promise<CallOutcome>,
  ): Promise<Result | undefined> {
    const invocation = this.#history.invoke(request)
    let outcome: CallOutcome
    try {
      outcome = await sendCall()
    } catch (error) {
      const reason = messageOf(error)
      const { operation } = request
      const keyNames = 'key' in operation ? operation.key : operation.steps.map(({ key }) => key).join(', ')
      this.#recordUnexpected(request.client, `${operation.type} ${keyNames} at ${request.node}: ${reason}`)
      // A write may have taken effect despite the unexpected error.
      outcome = { type: request.operation.type === 'get' ? 'fail' : 'info', reason }
    }
    if (outcome.type === 'ok' && 'version' in outcome.result) {
      this.highestAcknowledgedRevision = Math.max(
        this.highestAcknowledgedRevision,
        outcome.result.version ?? 0,
      )
    }
    return recordOutcome(invocation, outcome)
  }

  #recordUnexpected(client: string, text: string): void {
    this.unexpectedResponses.push({ time: this.#options.now(), client, text })
  }
}

function recordOutcome(invocation: Invocation, outcome: CallOutcome): Result | undefined {
  switch (outcome.type) {
    case 'ok':
      invocation.ok(outcome.result)
      return outcome.result
    case 'fail':
      invocation.fail(outcome.reason)
      return undefined
    case 'info':
      invocation.info(outcome.reason)
      return undefined
    default:
      return outcome satisfies never
  }
}

function valueGeneratorOf(client: string, random: Random): ValueGenerator {
  let valueCount = 0
  return (bytes = chooseValueSize(random)) => valueName(`${client}.${++valueCount}`, bytes)
}

/**
 * Picks the keys of a multi-key read. An atomic read uses only keys of the current key set. The
 * linearizability checker searches all keys that calls connect as one group, so an atomic read of another key
 * would make its search much larger.
 */
function chooseReadKeys(random: Random, keySetIndex: number, isAtomic: boolean): readonly string[] {
  const keys = shuffled(keySetAt(keySetIndex), random).slice(0, 2 + random.below(4))
  return isAtomic ? keys : shuffled([...keys, random.pick(largeKeys)], random)
}

/** Picks a random transaction on two or three keys of the current set of keys. */
function chooseTransaction(
  random: Random,
  {
    keySetIndex,
    newValue,
    seenVersions,
  }: {
    readonly keySetIndex: number
    readonly newValue: ValueGenerator
    readonly seenVersions: ReadonlyMap<string, number>
  },
): Transaction {
  const keys = shuffled(keySetAt(keySetIndex), random).slice(0, random.happens(0.5) ? 2 : 3)
  const steps = keys.map((key): TransactionStep => {
    const randomFraction = random.next()
    if (randomFraction < 0.3) return { type: 'get', key }
    return randomFraction < 0.85 ? { type: 'set', key, value: newValue() } : { type: 'delete', key }
  })
  const [key = ''] = keys
  const version = seenVersions.get(key)
  if (version === undefined || version === 0 || random.happens(0.4)) return { type: 'transaction', steps }
  return { type: 'transaction', steps, when: { key, condition: { type: 'version', version } } }
}

/**
 * Picks a transaction that checks a range of two keys, and writes one of them. Half of the conditions expect an
 * empty range, where any overlooked key shows. The others have a revision shortly before `revision`, so that
 * often just one key is too new.
 */
function chooseRangeTransaction(
  random: Random,
  {
    keySetIndex,
    newValue,
    revision,
  }: { readonly keySetIndex: number; readonly newValue: ValueGenerator; readonly revision: number },
): Transaction {
  const keySet = keySetAt(keySetIndex)
  const first = random.below(keySet.length - 1)
  const keys = keySet.slice(first, first + 2)
  return {
    type: 'transaction',
    steps: [{ type: 'set', key: random.pick(keys), value: newValue() }],
    range: random.happens(0.5)
      ? { keys, count: 0, maxVersion: 0 }
      : { keys, count: 1 + random.below(2), maxVersion: Math.max(0, revision - random.below(30)) },
  }
}

/**
 * Picks a random operation for a Redis client. Its transactions use no revisions: they set a key if it is
 * absent, or write some keys if the watched keys have not changed.
 */
function chooseRedisOperation(
  random: Random,
  { keySetIndex, newValue }: { readonly keySetIndex: number; readonly newValue: ValueGenerator },
): RedisCall {
  const key = random.pick(keySetAt(keySetIndex))
  const randomFraction = random.next()
  if (randomFraction < 0.25)
    return chooseTransaction(random, { keySetIndex, newValue, seenVersions: new Map() })
  if (randomFraction < 0.38) {
    const when = { key, condition: { type: 'absent' } } as const
    return { type: 'transaction', steps: [{ type: 'set', key, value: newValue() }], when }
  }
  if (randomFraction < 0.69) return { type: 'get', key }
  return randomFraction < 0.9 ? { type: 'set', key, value: newValue() } : { type: 'delete', key }
}

/**
 * Sometimes picks a call on a key that lasts for the whole run: a counter or a large key. Otherwise returns
 * undefined.
 */
function chooseLongLivedKeyCall(
  random: Random,
  newValue: ValueGenerator,
  largeKeyScale: number,
): KeyCall | undefined {
  if (random.happens(0.04)) {
    const key = random.pick(largeKeys)
    return random.happens(0.5)
      ? { type: 'get', key }
      : { type: 'set', key, value: newValue(chooseLargeSize(key, random, largeKeyScale)) }
  }
  if (!random.happens(0.2)) return undefined
  const key = random.pick(counterKeys)
  return random.happens(0.8) ? { type: 'increment', key, by: 1 } : { type: 'get', key }
}

function chooseKeyCall(
  random: Random,
  {
    key,
    value,
    seenVersion,
  }: { readonly key: string; readonly value: string; readonly seenVersion: number | undefined },
): KeyCall {
  const randomFraction = random.next()
  if (randomFraction < 0.4) return { type: 'get', key }
  if (randomFraction < 0.65) return { type: 'set', key, value }
  if (randomFraction < 0.72) return { type: 'delete', key }
  if (seenVersion === undefined || seenVersion === 0 || randomFraction >= 0.94)
    return { type: 'set', key, value, condition: { type: 'absent' } }
  const condition: Condition = { type: 'version', version: seenVersion }
  return randomFraction < 0.9 ? { type: 'set', key, value, condition } : { type: 'delete', key, condition }
}

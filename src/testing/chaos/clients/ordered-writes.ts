// Chaos clients that write a few keys without waiting for the responses. The revisions of the writes must
// follow the order of the calls, and no write may take effect twice (`safety.md`, rule 18).

import { TrivetError } from '../../../protocol/errors.ts'
import { type Client, op, type Store } from '../../../sdk/index.ts'
import type { Random } from '../../simulator/random.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'
import type { ClientLoops } from './client-loops.ts'
import { orderedStoreName } from './keys.ts'
import { noEffectCodes } from './rest-client.ts'

/** A node keeps a value of this size in a value file. */
const largeValueBytes = 65 * 1024

const watchTimeoutMs = 5000

type TransactionClient = Pick<Client, 'transaction'>

export type BurstOptions = {
  readonly random: Random
  /** The prefix of the keys that the burst writes. No other client may write these keys. */
  readonly prefix: string
  readonly callCount: number
  /** Between some of the calls the client pauses for up to this many milliseconds. */
  readonly maxPauseMs: number
}

/** One write of a burst, a series of calls that are sent without waiting for responses. */
type BurstWrite = {
  readonly callLabel: string
  readonly keys: readonly string[]
  readonly send: () => Promise<{ readonly revision: number }>
}

export function startOrderClients(cluster: ProcessCluster, loops: ClientLoops): void {
  for (const clientNumber of [1, 2]) {
    loops.add(`order-${clientNumber}`, 500, async ({ client: name, random }) => {
      await using client = cluster.connect(random)
      const burstOptions = { random, prefix: `${name}/`, callCount: 40, maxPauseMs: 30 }
      await checkOrderAndEffects(client, client.store(orderedStoreName), burstOptions)
    })
  }
}

/**
 * Sends a burst of writes of all kinds to three keys, without waiting for responses. Rejects if two
 * successful writes to the same key took effect in the opposite order of their calls. Resolves with the
 * number of successful writes.
 */
export async function checkOrder(
  client: TransactionClient,
  store: Store,
  options: BurstOptions,
): Promise<number> {
  return (await sendBurst(client, store, options)).revisions.length
}

/**
 * Like `checkOrder`, but also rejects if the keys have changed at a revision that no call explains. Then a
 * write has taken effect twice, or although it was refused. Resolves with false if a fault has kept the client
 * from reading the changes.
 */
export async function checkOrderAndEffects(
  client: TransactionClient,
  store: Store,
  options: BurstOptions,
): Promise<boolean> {
  // Each burst has keys of its own, because an earlier write with an unknown outcome may still take effect.
  const prefix = `${options.prefix}${options.random.below(2 ** 31)}/`
  const before = await store.count({ prefix }).catch(ignoreExpectedError)
  const { revisions, unknownCount } = await sendBurst(client, store, { ...options, prefix })
  const changes = before && (await revisionsSince(store, prefix, before.revision).catch(ignoreExpectedError))
  await store.deleteRange({ prefix }).catch(ignoreExpectedError)
  if (changes === undefined) return false
  const unexplained = [...changes].filter((revision) => !revisions.includes(revision))
  if (unexplained.length <= unknownCount) return true
  throw new Error(
    `writes took effect twice, or despite a refusal: ${prefix} changed at the revisions ${unexplained.join(', ')}, which no call got, and ${unknownCount} calls have an unknown outcome`,
  )
}

/** The revisions at which a prefix has changed, or undefined if no node reports all of them in time. */
async function revisionsSince(store: Store, prefix: string, from: number): Promise<Set<number> | undefined> {
  const endKey = `${prefix}end`
  await store.set(endKey, '')
  const revisions = new Set<number>()
  const signal = AbortSignal.timeout(watchTimeoutMs)
  try {
    for await (const event of store.watch({ prefix, from, signal })) {
      if (event.type === 'reset') return undefined
      if (!('key' in event)) continue
      if (event.key === endKey) return revisions
      revisions.add(event.revision)
    }
  } catch (error) {
    if (!signal.aborted) throw error
  }
  return undefined
}

/** Resolves with the revisions of the successful writes, and rejects if they are out of order. */
async function sendBurst(
  client: TransactionClient,
  store: Store,
  options: BurstOptions,
): Promise<{ readonly revisions: readonly number[]; readonly unknownCount: number }> {
  const { random, callCount, maxPauseMs } = options
  const writes: BurstWrite[] = []
  const responses: Promise<PromiseSettledResult<{ readonly revision: number }>[]>[] = []
  for (let callIndex = 0; callIndex < callCount; callIndex++) {
    const write = chooseWrite({ client, store }, options, callIndex)
    writes.push(write)
    responses.push(Promise.allSettled([write.send()]))
    if (random.happens(0.2)) await new Promise((resolve) => setTimeout(resolve, random.below(maxPauseMs)))
  }
  const results = (await Promise.all(responses)).flat()
  const revisions = results.map((result) =>
    result.status === 'fulfilled' ? result.value.revision : ignoreExpectedError(result.reason),
  )
  const successfulWrites = writes.flatMap((write, callIndex) => {
    const revision = revisions[callIndex]
    return revision === undefined ? [] : [{ ...write, callIndex, revision }]
  })
  for (const laterWrite of successfulWrites) {
    const earlierWrite = successfulWrites.find(
      (one) =>
        one.callIndex < laterWrite.callIndex &&
        one.revision > laterWrite.revision &&
        mustKeepOrder(one, laterWrite),
    )
    if (earlierWrite === undefined) continue
    const [earlierText, laterText] = [earlierWrite, laterWrite].map(
      ({ callIndex, callLabel, keys, revision }) =>
        `call ${callIndex} (${callLabel} of ${keys.join(', ')}) got revision ${revision}`,
    )
    throw new Error(`writes took effect out of order: ${earlierText}, and ${laterText}`)
  }
  const unknown = results.filter(
    (result) => result.status === 'rejected' && result.reason.code === 'outcome-unknown',
  )
  return { revisions: successfulWrites.map(({ revision }) => revision), unknownCount: unknown.length }
}

function mustKeepOrder(one: BurstWrite, other: BurstWrite): boolean {
  return one.keys.some((key) => other.keys.includes(key))
}

/** Throws an error, unless an injected fault or a conflict with another write of the burst explains it. */
function ignoreExpectedError(error: unknown): undefined {
  const expectedCodes = ['outcome-unknown', 'not-a-number', 'condition-failed', ...noEffectCodes]
  if (error instanceof TrivetError && expectedCodes.includes(error.code)) return undefined
  throw error
}

function chooseWrite(
  { client, store }: { readonly client: TransactionClient; readonly store: Store },
  { random, prefix }: BurstOptions,
  callIndex: number,
): BurstWrite {
  const allKeys = ['a', 'b', 'c'].map((name) => prefix + name)
  const key = random.pick(allKeys)
  const value = String(callIndex)
  const createWrite = (callLabel: string, send: BurstWrite['send'], keys = [key]): BurstWrite => ({
    callLabel,
    keys,
    send,
  })
  // Most writes are plain sets, so that the other kinds have sets before and after them in a batch.
  if (random.happens(0.6)) return createWrite('set', () => store.set(key, value))
  const idempotencyKey = `${prefix}${random.below(2 ** 31)}-${callIndex}`
  const writeOptions = callIndex % 3 === 0 ? { idempotencyKey } : {}
  const deletesFirst = callIndex % 2 === 0
  const keyValuePairs = allKeys.slice(1).map((name) => [name, value] as const)
  return random.pick<BurstWrite>([
    createWrite('delete', () => store.delete(key, writeOptions)),
    createWrite('large set', () =>
      store.set(key, new Uint8Array(largeValueBytes).fill(callIndex), writeOptions),
    ),
    createWrite('set with an idempotency key', () => store.set(key, value, { idempotencyKey })),
    createWrite('set if absent', () => store.set(key, value, { ifAbsent: true })),
    createWrite('setMany', () => store.setMany(keyValuePairs, writeOptions), allKeys.slice(1)),
    createWrite(
      'transaction',
      () =>
        client
          .transaction()
          .onSuccess(...(deletesFirst ? [op.deletePrefix(store, prefix)] : []), op.set(store, key, value))
          .commit(writeOptions),
      deletesFirst ? allKeys : [key],
    ),
    createWrite('increment', () => store.incrementDetailed(key, 1, writeOptions)),
    createWrite('deleteRange', () => store.deleteRange({ prefix }, writeOptions), allKeys),
  ])
}

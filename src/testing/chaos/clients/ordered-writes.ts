// Chaos clients that write a few keys without waiting for the responses. The revisions of the writes must
// follow the order of the calls (`safety.md`, rule 18).

import { TrivetError } from '../../../protocol/errors.ts'
import { type Client, op, type Store } from '../../../sdk/index.ts'
import type { Random } from '../../simulator/random.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'
import type { ClientLoops } from './client-loops.ts'
import { orderedStoreName } from './keys.ts'
import { noEffectCodes } from './rest-client.ts'

/**
 * The SDK combines small writes into batches. It sends a value of this size in a separate request instead.
 */
const unbatchedValueBytes = 65 * 1024

type TransactionClient = Pick<Client, 'transaction'>

export type BurstOptions = {
  readonly random: Random
  /** The prefix of the keys that the burst writes. No other client may write these keys. */
  readonly prefix: string
  readonly callCount: number
  /** Between some of the calls the client pauses for up to this many milliseconds. */
  readonly maxPauseMs: number
}

/**
 * One write of a burst, a series of calls that are sent without waiting for responses. Writes must take
 * effect in call order, except that two increments may swap, and so may two range deletes.
 */
type BurstWrite = {
  readonly type: 'write' | 'increment' | 'range'
  readonly callLabel: string
  readonly keys: readonly string[]
  readonly send: () => Promise<{ readonly revision: number }>
}

export function startOrderClients(cluster: ProcessCluster, loops: ClientLoops): void {
  for (const clientNumber of [1, 2]) {
    loops.add(`order-${clientNumber}`, 500, async ({ client: name, random }) => {
      await using client = cluster.connect(random)
      const burstOptions = { random, prefix: `${name}/`, callCount: 40, maxPauseMs: 30 }
      await checkOrder(client, client.store(orderedStoreName), burstOptions)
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
  const { random, callCount, maxPauseMs } = options
  const writes: BurstWrite[] = []
  const responses: Promise<PromiseSettledResult<{ readonly revision: number }>[]>[] = []
  for (let callIndex = 0; callIndex < callCount; callIndex++) {
    const write = chooseWrite({ client, store }, options, callIndex)
    writes.push(write)
    responses.push(Promise.allSettled([write.send()]))
    if (random.happens(0.2)) await new Promise((resolve) => setTimeout(resolve, random.below(maxPauseMs)))
  }
  const revisions = (await Promise.all(responses)).flat().map(revisionOf)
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
  return successfulWrites.length
}

function mustKeepOrder(one: BurstWrite, other: BurstWrite): boolean {
  if (one.type !== 'write' && one.type === other.type) return false
  return one.keys.some((key) => other.keys.includes(key))
}

/**
 * Returns the revision of a write, or undefined if the write failed for an expected reason: an injected
 * fault, or a conflict with another write of the burst. Throws any other error.
 */
function revisionOf(result: PromiseSettledResult<{ readonly revision: number }>): number | undefined {
  if (result.status === 'fulfilled') return result.value.revision
  const error: unknown = result.reason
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
    type: 'write',
    callLabel,
    keys,
    send,
  })
  // Most writes are plain sets, because the SDK combines those into batches.
  if (random.happens(0.6)) return createWrite('set', () => store.set(key, value))
  const idempotencyKey = `${prefix}${random.below(2 ** 31)}-${callIndex}`
  const keyValuePairs = allKeys.slice(1).map((name) => [name, value] as const)
  return random.pick<BurstWrite>([
    createWrite('delete', () => store.delete(key)),
    createWrite('large set', () => store.set(key, new Uint8Array(unbatchedValueBytes).fill(callIndex))),
    createWrite('set with an idempotency key', () => store.set(key, value, { idempotencyKey })),
    createWrite('set if absent', () => store.set(key, value, { ifAbsent: true })),
    createWrite('setMany', () => store.setMany(keyValuePairs), allKeys.slice(1)),
    createWrite('transaction', () =>
      client
        .transaction()
        .onSuccess(op.set(store, key, value))
        .commit(),
    ),
    { type: 'increment', callLabel: 'increment', keys: [key], send: () => store.incrementDetailed(key) },
    { type: 'range', callLabel: 'deleteRange', keys: allKeys, send: () => store.deleteRange({ prefix }) },
  ])
}

// Soak test writers that use REST and the Redis protocol directly. Unlike SDK clients, they must handle
// outages themselves.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { Redis } from 'ioredis'
import { type LoopIteration, sleepUnlessAborted } from '../../../src/testing/chaos/clients/client-loops.ts'
import { storeName, storePath } from '../../../src/testing/chaos/clients/keys.ts'
import { noEffectCodes } from '../../../src/testing/chaos/clients/rest-client.ts'
import { chooseValueSize } from '../../../src/testing/chaos/clients/values.ts'
import { host } from '../../../src/testing/chaos/cluster/local-nodes.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import type { ProcessCluster } from '../../support/process-cluster.ts'
import { type ExpectedValues, nameOf } from './expected.ts'
import { maxDisruptionSeconds } from './outages.ts'

type Target = { readonly cluster: ProcessCluster; readonly expected: ExpectedValues }

const redisOutage =
  /^(CLUSTERDOWN|LOADING|TRYAGAIN|BUSY|ERR The outcome|Connection is closed|Command timed out|Stream isn't writeable)/

const swapScript = "local old = redis.call('get', KEYS[1]); redis.call('set', KEYS[1], ARGV[1]); return old"

/** Checks one key, and then replaces or deletes it. */
export async function restRound({ cluster, expected }: Target, { random }: LoopIteration): Promise<void> {
  const key = `rest/${random.below(100)}`
  const send = (init: RequestInit): Promise<{ readonly value: Uint8Array | undefined }> => {
    const attempt = async (): Promise<{ readonly value: Uint8Array | undefined } | undefined> => {
      try {
        const node = random.pick(cluster.ids)
        const response = await cluster.fetch(node, `${storePath}/keys/${key}`, { ...init, ms: 15_000 })
        const value = await response.bytes()
        const code = response.headers.get('trivet-error') ?? ''
        if (noEffectCodes.has(code) || code === 'outcome-unknown') return undefined
        assert(
          response.ok || response.status === 404,
          `${node} responded ${response.status} ${code} for ${key}`,
        )
        return { value: response.ok ? value : undefined }
      } catch (error) {
        // `fetch` throws these errors when the node is down.
        if (error instanceof TypeError || error instanceof DOMException) return undefined
        throw error
      }
    }
    return eventually(`a response for ${key}`, attempt, maxDisruptionSeconds, 200)
  }
  expected.check(key, nameOf((await send({})).value))
  const headers = { 'idempotency-key': randomUUID() }
  if (random.happens(0.1)) await expected.delete(key, () => send({ method: 'DELETE', headers }))
  else await expected.set(key, chooseValueSize(random), (body) => send({ method: 'PUT', headers, body }))
}

/** Connects to a random node, and runs commands there for a while. An outage ends the connection. */
export async function redisConnection(
  target: Target,
  iteration: LoopIteration,
  pauseMs: number,
): Promise<void> {
  const { cluster } = target
  const redis = new Redis({
    host,
    port: cluster.node(iteration.random.pick(cluster.ids)).redisPort,
    username: storeName,
    password: cluster.token,
    lazyConnect: true,
    commandTimeout: 15_000,
    maxRetriesPerRequest: 0,
    retryStrategy: () => null,
    enableOfflineQueue: false,
  })
  redis.on('error', () => 'Each command reports its own failure.')
  try {
    await redis.connect()
    for (let left = iteration.random.below(60); left > 0 && !iteration.signal.aborted; left--) {
      await redisRound(redis, target, iteration)
      await sleepUnlessAborted(pauseMs, iteration.signal)
    }
  } catch (error) {
    if (!(error instanceof Error && redisOutage.test(error.message))) throw error
  } finally {
    redis.disconnect()
  }
}

async function redisRound(redis: Redis, { expected }: Target, { random }: LoopIteration): Promise<void> {
  const key = `redis/${random.below(100)}`
  expected.check(key, nameOf(await redis.getBuffer(key)))
  if (random.happens(0.1)) return expected.delete(key, () => redis.del(key))
  const send = random.pick<(value: Buffer) => Promise<unknown>>([
    (value) => redis.set(key, value),
    (value) => redis.set(key, value, 'EX', 7 * 24 * 3600),
    async (value) => {
      const old = await redis.callBuffer('EVAL', swapScript, 1, key, value)
      expected.check(key, nameOf(old as Buffer | null))
    },
    async (value) => {
      const replies = await redis.multi().set(key, value).strlen(key).exec().catch(throwCause)
      assert.deepEqual(replies?.at(-1), [null, value.length])
    },
  ])
  await expected.set(key, chooseValueSize(random), send)
}

/**
 * Throws the original error of a queued command, which ioredis reports as `EXECABORT` with the cause
 * attached.
 */
function throwCause(error: Error & { readonly previousErrors?: readonly Error[] }): never {
  throw error.previousErrors?.[0] ?? error
}

// The chaos client for the Redis protocol. It uses `ioredis`, as an application would.

import { type ChainableCommander, Redis } from 'ioredis'
import { messageOf } from '../../../protocol/errors.ts'
import type { KeyResult, Result, Transaction, TransactionStep } from '../../linearizability/key-value.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'
import { storeName } from './keys.ts'
import { type CallOutcome, type KeyCall, readResultOf } from './rest-client.ts'
import { encodeValue, WrongValueError } from './values.ts'

/** The timeout for connecting and for each command, in milliseconds. */
const callTimeoutMs = 2500

/** Matches the error replies that mean that the command had no effect. */
const noEffectReplyPattern =
  /^(CLUSTERDOWN|LOADING|OOM|TRYAGAIN|BUSY) |^(ERR|UNSUPPORTED) .* changed nothing$/
/** Matches the error replies that mean that the outcome of a write is unknown. */
const unknownOutcomeReplyPattern = /^ERR .*(unknown|may have|not known)/i

/**
 * A Lua script that increments a counter by reading it and then writing it. So the counter is correct only if
 * scripts are atomic. The script takes the key from `KEYS` or from `ARGV`, so that scripts with undeclared
 * keys are tested too.
 */
const incrementScript = `local key = KEYS[1] or ARGV[2]
  local sum = (redis.call('get', key) or 0) + ARGV[1]
  redis.call('set', key, sum)
  return sum`

/**
 * The operations of Redis clients. They have no conditions on revisions, because the Redis protocol has no
 * revisions.
 */
export type RedisCall = KeyCall | Transaction

/** A Redis connection to one node. After the connection fails, the next call picks a node again. */
export class RedisClient {
  readonly #cluster: ProcessCluster
  readonly #pickNode: (nodes: readonly string[]) => string
  #connection: Redis | undefined
  /**
   * Counts the calls. Each operation can be sent with several equivalent Redis commands, and this counter
   * selects them in rotation.
   */
  #commandVariantCounter = 0

  constructor(cluster: ProcessCluster, pickNode: (nodes: readonly string[]) => string) {
    this.#cluster = cluster
    this.#pickNode = pickNode
  }

  /** Executes one operation. Rejects if the API's contract does not permit the reply. */
  execute(operation: RedisCall): Promise<CallOutcome> {
    return this.#call(operation.type, (redis) =>
      runOperation(redis, operation, this.#commandVariantCounter++),
    )
  }

  /** Reads several keys atomically. Rejects if the API's contract does not permit the reply. */
  readMany(keys: readonly string[]): Promise<CallOutcome> {
    return this.#call('get', async (redis) => ({
      type: 'done',
      results: (await getMany(redis, keys, this.#commandVariantCounter++)).map(readResultOf),
    }))
  }

  /**
   * Returns the keys that match a pattern, or undefined if the node is unavailable. Rejects if the API's
   * contract does not permit the reply.
   */
  async list(command: 'SCAN' | 'KEYS', match: string): Promise<readonly string[] | undefined> {
    let keys: string[] | undefined
    await this.#call('get', async (redis) => {
      keys =
        command === 'KEYS' ? await redis.keys(match) : (await redis.scanStream({ match }).toArray()).flat()
      return undefined
    })
    return keys
  }

  async #call(
    type: RedisCall['type'],
    send: (redis: Redis) => Promise<Result | undefined>,
  ): Promise<CallOutcome> {
    let redis: Redis
    try {
      redis = await this.#ensureConnected()
    } catch (error) {
      return { type: 'fail', reason: messageOf(error) }
    }
    try {
      const result = await send(redis)
      return result === undefined
        ? { type: 'fail', reason: 'another client changed a watched key' }
        : { type: 'ok', result }
    } catch (error) {
      if (error instanceof WrongValueError) throw error
      const reason = messageOf(error)
      if (noEffectReplyPattern.test(reason)) return { type: 'fail', reason }
      const isErrorReply = error instanceof Error && error.name === 'ReplyError'
      if (isErrorReply && !unknownOutcomeReplyPattern.test(reason)) throw error
      // Closes the connection, because a late reply could be mistaken for the reply to the next command.
      if (!isErrorReply) this.#disconnect()
      return { type: type === 'get' ? 'fail' : 'info', reason }
    }
  }

  close(): void {
    this.#disconnect()
  }

  #disconnect(): void {
    this.#connection?.disconnect()
    this.#connection = undefined
  }

  async #ensureConnected(): Promise<Redis> {
    if (this.#connection?.status === 'ready') return this.#connection
    this.#disconnect()
    const { ids } = this.#cluster
    const { redisPort } = this.#cluster.node(this.#pickNode(ids))
    const redis = new Redis({
      host: '127.0.0.1',
      port: redisPort,
      username: storeName,
      password: this.#cluster.token,
      lazyConnect: true,
      connectTimeout: callTimeoutMs,
      commandTimeout: callTimeoutMs,
      maxRetriesPerRequest: 0,
      retryStrategy: () => null,
      enableOfflineQueue: false,
    })
    // Connection errors are ignored, because each command reports its own failure.
    redis.on('error', () => {})
    try {
      await redis.connect()
    } catch (error) {
      redis.disconnect()
      throw error
    }
    this.#connection = redis
    return redis
  }
}

/**
 * Executes an operation with Redis commands. Returns undefined if a transaction was aborted because another
 * client changed a watched key.
 */
async function runOperation(
  redis: Redis,
  operation: RedisCall,
  commandVariant: number,
): Promise<Result | undefined> {
  switch (operation.type) {
    case 'get':
      return readResultOf(await redis.getBuffer(operation.key))
    case 'set':
      if (operation.condition !== undefined) throw new Error('A condition is a transaction here')
      await runSet(redis, operation.key, encodeValue(operation.value), commandVariant)
      return { type: 'written' }
    case 'delete':
      return { type: 'deleted', existed: (await redis.del(operation.key)) === 1 }
    case 'increment':
      return { type: 'counted', value: Number(await runIncrement(redis, operation, commandVariant)) }
    case 'transaction':
      return operation.when === undefined
        ? runWatchedTransaction(redis, operation.steps)
        : setIfAbsent(redis, operation.steps)
    default:
      return operation satisfies never
  }
}

async function execTransaction(multi: ChainableCommander): Promise<unknown[]> {
  return ((await multi.exec()) ?? []).map(([error, reply]) => {
    if (error) throw error
    return reply
  })
}

async function getMany(
  redis: Redis,
  keys: readonly string[],
  commandVariant: number,
): Promise<(Buffer | null)[]> {
  if (commandVariant % 3 === 0) return redis.mgetBuffer(...keys)
  const values =
    commandVariant % 3 === 1
      ? await execTransaction(redis.multi(keys.map((key) => ['getBuffer', key])))
      : await redis.callBuffer('EVAL_RO', "return redis.call('mget', unpack(ARGV))", 0, ...keys)
  return values as (Buffer | null)[]
}

function runSet(redis: Redis, key: string, value: Buffer, commandVariant: number): Promise<unknown> {
  if (commandVariant % 2 === 0) return redis.set(key, value)
  if (commandVariant % 4 === 1) return redis.eval("redis.call('set', KEYS[1], ARGV[1])", 1, key, value)
  // Build the value with several commands in one MULTI block. The values between these commands are invalid,
  // so a client that ever reads one has found a transaction that is not atomic.
  const multiWithoutFirstByte = redis.multi().del(key).setrange(key, 1, value.subarray(1))
  return execTransaction(multiWithoutFirstByte.bitfield(key, 'SET', 'u8', 0, value.readUInt8()))
}

async function runIncrement(
  redis: Redis,
  { key, by }: { readonly key: string; readonly by: number },
  commandVariant: number,
): Promise<unknown> {
  if (commandVariant % 4 === 0) return redis.incrby(key, by)
  if (commandVariant % 4 === 1) return (await execTransaction(redis.multi().incrby(key, by).persist(key)))[0]
  return commandVariant % 4 === 2
    ? redis.eval(incrementScript, 1, key, by)
    : redis.eval(incrementScript, 0, by, key)
}

async function setIfAbsent(redis: Redis, [step]: readonly TransactionStep[]): Promise<Result> {
  if (step?.type !== 'set') throw new Error('Only a set has a condition here')
  const response = await redis.set(step.key, encodeValue(step.value), 'NX')
  return response === null ? { type: 'declined' } : { type: 'done', results: [{ type: 'written' }] }
}

/**
 * Runs an optimistic transaction: watches and reads some keys, and then writes the others. The writes take
 * effect only if no client has changed a watched key.
 */
async function runWatchedTransaction(
  redis: Redis,
  steps: readonly TransactionStep[],
): Promise<Result | undefined> {
  const readKeys = steps.filter(({ type }) => type === 'get').map(({ key }) => key)
  const resultByKey = new Map<string, KeyResult>()
  if (readKeys.length > 0) {
    await redis.watch(readKeys)
    for (const key of readKeys) resultByKey.set(key, readResultOf(await redis.getBuffer(key)))
  }
  const writes = steps.filter(({ type }) => type !== 'get')
  const multi = redis.multi()
  for (const step of writes) {
    if (step.type === 'set') multi.set(step.key, encodeValue(step.value))
    else multi.del(step.key)
  }
  const replies = await multi.exec()
  if (replies === null) return undefined
  for (const [index, step] of writes.entries()) {
    const [error, reply] = replies[index] ?? []
    if (error) throw error
    resultByKey.set(
      step.key,
      step.type === 'set' ? { type: 'written' } : { type: 'deleted', existed: reply === 1 },
    )
  }
  return { type: 'done', results: steps.map(({ key }) => resultByKey.get(key)) }
}

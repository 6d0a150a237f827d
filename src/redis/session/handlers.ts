// Executes one command for a connection. This file has the handlers of the commands that need the connection
// or the node.

import type { ClusterStatus } from '../../node/status-api.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { forEachGroupYielding, forEachYielding } from '../../runtime/yielding.ts'
import { keywordOf, missingArgument, parseInteger, truncatedTextOf } from '../commands/arguments.ts'
import type { Command } from '../commands/command.ts'
import { commandOf, type HandledCommand, pingReply, redisVersion, timeReply } from '../commands/table.ts'
import { clusterInfo, clusterNodes, clusterShards, clusterSlots, ownNodeId, slotOf } from '../info/cluster.ts'
import { commandInfo, commandKeys, commandNames } from '../info/command-info.ts'
import { configGet, configSet, infoReply, type UsageStatistics } from '../info/info.ts'
import { sumCounts } from '../info/statistics.ts'
import type { Args } from '../resp/command-reader.ts'
import { RedisError, syntaxError } from '../resp/errors.ts'
import { okReply, type RedisReply } from '../resp/reply.ts'
import { type ClientFilter, maxClientListBytes } from '../thread-state.ts'
import { type Client, databaseOf } from './client.ts'
import { executeCommands, executeOne } from './execute.ts'
import { countKeys, flushDatabase, listKeys, pickRandomKey, scan } from './listing.ts'
import type { Transaction } from './transaction.ts'

type Handler = (client: Client, args: Args, transaction: Transaction) => RedisReply | Promise<RedisReply>

/**
 * How long `INFO` and the `CLUSTER` commands wait for a leader election, in milliseconds. Clients send these
 * commands while they connect, and give up after a second.
 */
const maxElectionWaitMs = 900
const maxLabelBytes = 4096
const maxScriptExistsArgs = 10_000

const handlers: Readonly<Record<HandledCommand, Handler>> = {
  AUTH: async (client, [, first = missingArgument(), second, extraArg]) => {
    if (extraArg !== undefined) throw syntaxError()
    await client.authenticate(second === undefined ? '' : truncatedTextOf(first), second ?? first)
    return okReply
  },
  HELLO: handleHello,
  QUIT: (client) => {
    client.isClosing = true
    return okReply
  },
  RESET: (client, _, transaction) => {
    transaction.reset()
    client.reset()
    return { status: 'RESET' }
  },
  PING: (client, args) =>
    client.isInSubscriberMode && args.length <= 2 ? ['pong', args[1] ?? ''] : pingReply(args),
  ECHO: (_, [, message = missingArgument()]) => message,
  TIME: ({ server }) => timeReply(server.service.status.time),
  SELECT: async (client, [, number]) => {
    await client.select(number)
    return okReply
  },

  MULTI: (_, __, transaction) => transaction.begin(),
  EXEC: (client, _, transaction) =>
    transaction.exec((command) => handleCommand(client, command, transaction)),
  DISCARD: (_, __, transaction) => transaction.discard(),
  WATCH: (_, args, transaction) => transaction.watch(args.slice(1)),
  UNWATCH: (_, args, transaction) => transaction.unwatch(args.slice(1)),

  SCAN: scan,
  KEYS: (client, args) =>
    isSpinGetMany(client, args)
      ? getManyForSpin(client, args.slice(1))
      : listKeys(client, args[1] ?? missingArgument()),
  DBSIZE: countKeys,
  RANDOMKEY: pickRandomKey,
  FLUSHDB: flushDatabase,
  FLUSHALL: flushDatabase,

  SUBSCRIBE: (client, args) => subscribe(client, args.slice(1), false),
  PSUBSCRIBE: (client, args) => subscribe(client, args.slice(1), true),
  UNSUBSCRIBE: (client, args) => unsubscribe(client, args.slice(1), false),
  PUNSUBSCRIBE: (client, args) => unsubscribe(client, args.slice(1), true),

  'SCRIPT|EXISTS': async (client, args) => {
    if (args.length - 2 > maxScriptExistsArgs)
      throw new RedisError(`ERR SCRIPT EXISTS must name at most ${maxScriptExistsArgs} scripts`)
    const shas = args.slice(2).map((sha) => truncatedTextOf(sha).toLowerCase())
    const resultsByThread = await client.server.threadState.queryAllThreads('hasScripts', {
      ...(await requireValidToken(client)),
      shas,
    })
    return shas.map((_, at) => Number(resultsByThread.some((isCached) => isCached[at])))
  },
  'SCRIPT|FLUSH': async (client, [, , mode, extraArg]) => {
    if (extraArg !== undefined || (mode !== undefined && !/^A?SYNC$/.test(keywordOf(mode))))
      throw new RedisError('ERR SCRIPT FLUSH only support SYNC|ASYNC option')
    await client.server.threadState.queryAllThreads('flushScripts', await requireValidToken(client))
    return okReply
  },
  'SCRIPT|KILL': async (client) => {
    if (
      (
        await client.server.threadState.queryAllThreads('killScript', await requireValidToken(client))
      ).includes(true)
    )
      return okReply
    throw new RedisError('NOTBUSY No scripts in execution right now.')
  },

  'CLIENT|ID': ({ id }) => id,
  'CLIENT|INFO': (client) => ({ text: client.clientListLine() }),
  'CLIENT|LIST': listClients,
  'CLIENT|GETNAME': ({ labels }) => labels.name || null,
  'CLIENT|SETNAME': ({ labels }, [, , name = missingArgument()]) => {
    labels.name = parseClientLabel(name, 'Client names')
    return okReply
  },
  'CLIENT|SETINFO': ({ labels }, [, , attribute, value = missingArgument()]) => {
    const name = truncatedTextOf(attribute).toLowerCase()
    if (name !== 'lib-name' && name !== 'lib-ver')
      throw new RedisError(`ERR Unrecognized option '${truncatedTextOf(attribute)}'`)
    labels[name] = parseClientLabel(value, name)
    return okReply
  },
  'CLIENT|NO-EVICT': acceptOnOffWithoutEffect,
  'CLIENT|NO-TOUCH': acceptOnOffWithoutEffect,
  'CLIENT|MAINT_NOTIFICATIONS': (client, [, , state]) => {
    // Accept this command only from the library node-redis, because the shutdown message (`migrationNotice`)
    // is tailored to it. Other libraries send this command too, and carry on if it is refused.
    if (client.respVersion !== 3 || !client.labels['lib-name'].startsWith('node-redis'))
      throw new RedisError("ERR unknown subcommand 'MAINT_NOTIFICATIONS' of CLIENT")
    client.wantsMigrationNotice = parseOnOff(state)
    return okReply
  },
  'CLIENT|REPLY': (_, [, , mode]) => {
    if (keywordOf(mode) !== 'ON') throw new RedisError('ERR CLIENT REPLY must be ON')
    return okReply
  },
  'CLIENT|TRACKING': async (client, args) => {
    await client.tracking.configure(args.slice(2), {
      version: client.respVersion,
      feed: () => client.currentFeed(),
    })
    return okReply
  },
  'CLIENT|CACHING': ({ tracking }, [, , choice]) => {
    tracking.setCachingChoice(choice)
    return okReply
  },
  'CLIENT|TRACKINGINFO': ({ tracking }) => tracking.trackingInfoReply,
  'CLIENT|GETREDIR': ({ tracking }) => (tracking.isOn ? 0 : -1),

  COMMAND: () => commandInfo([]),
  'COMMAND|COUNT': () => commandNames.length,
  'COMMAND|LIST': () => commandNames.map((name) => name.toLowerCase()),
  'COMMAND|INFO': (_, args) => commandInfo(args.slice(2)),
  'COMMAND|DOCS': () => new Map(),
  'COMMAND|GETKEYS': (_, args) => commandKeys(args.slice(2)),
  'CONFIG|GET': ({ server }, args) => configGet(args.slice(2), server.service),
  'CONFIG|SET': (_, args) => configSet(args.slice(2)),
  INFO: async (client, args) =>
    infoReply(args, {
      service: client.server.service,
      port: client.socket.localPort ?? 0,
      usage: await usageStatisticsOf(client),
    }),

  'CLUSTER|SLOTS': async (client) => clusterSlots(await clusterStatusOf(client)),
  'CLUSTER|SHARDS': async (client) => clusterShards(await clusterStatusOf(client)),
  'CLUSTER|NODES': async (client) => clusterNodes(await clusterStatusOf(client)),
  'CLUSTER|INFO': async ({ server }) => clusterInfo(await server.service.status.cluster()),
  'CLUSTER|MYID': async ({ server }) => ownNodeId(await server.service.status.cluster()),
  'CLUSTER|KEYSLOT': (_, [, , key = missingArgument()]) => slotOf(key),
  // `READONLY` and `READWRITE` restrict nothing, because every node serves both reads and writes.
  READONLY: (client) => {
    client.treatsNodeAsReplica = true
    return okReply
  },
  READWRITE: (client) => {
    client.treatsNodeAsReplica = false
    return okReply
  },
  // `WAIT` returns at once, because every acknowledged write is already on the disks of a majority. The reply
  // is the number of followers in such a majority.
  WAIT: async ({ server }, [, replicas, timeout]) => {
    parseInteger(replicas)
    if (parseInteger(timeout, 'ERR timeout is not an integer or out of range') < 0n)
      throw new RedisError('ERR timeout is negative')
    const { members } = await server.service.status.cluster()
    return Math.floor(members.filter(({ voter }) => voter).length / 2)
  },
}

const handlersByName: ReadonlyMap<string, Handler> = new Map(Object.entries(handlers))

export async function handleCommand(
  client: Client,
  command: Command,
  transaction: Transaction,
): Promise<RedisReply> {
  const handler = handlersByName.get(command.name)
  return handler === undefined
    ? await executeOne(client, command)
    : await handler(client, command.args, transaction)
}

async function handleHello(client: Client, [, requestedVersion, ...options]: Args): Promise<RedisReply> {
  const version =
    requestedVersion === undefined
      ? client.respVersion
      : Number(parseInteger(requestedVersion, 'ERR Protocol version is not an integer or out of range'))
  if (version !== 2 && version !== 3) throw new RedisError('NOPROTO unsupported protocol version')
  let { name } = client.labels
  let credentials: readonly [string, Buffer] | undefined
  for (let argIndex = 0; argIndex < options.length; argIndex += 2) {
    const [option, first, second] = options.slice(argIndex, argIndex + 3)
    if (keywordOf(option) === 'SETNAME' && first !== undefined) name = parseClientLabel(first, 'Client names')
    else if (keywordOf(option) === 'AUTH' && second !== undefined) {
      credentials = [truncatedTextOf(first), second]
      argIndex += 1
    } else throw new RedisError(`ERR Syntax error in HELLO option '${truncatedTextOf(option)}'`)
  }
  if (credentials !== undefined) await client.authenticate(...credentials)
  if (client.login === undefined) {
    throw new RedisError(
      'NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time',
    )
  }
  client.labels.name = name
  client.respVersion = version
  if (version === 2) client.tracking.stop()
  const fields = {
    server: 'redis',
    version: redisVersion.text,
    proto: version,
    id: client.id,
    mode: 'standalone',
    role: 'master',
    modules: [],
  }
  return new Map(Object.entries(fields))
}

function parseClientLabel(label: Buffer, labelKind: string): string {
  if (label.length > maxLabelBytes)
    throw new RedisError(`ERR ${labelKind} must have at most ${maxLabelBytes} bytes`)
  if (label.every((byte) => byte > 0x20 && byte < 0x7f)) return String(label)
  throw new RedisError(`ERR ${labelKind} cannot contain spaces, newlines or special characters.`)
}

/**
 * Accepts `CLIENT NO-EVICT` and `CLIENT NO-TOUCH` without any effect, because Trivet evicts neither keys nor
 * clients.
 */
function acceptOnOffWithoutEffect(_: Client, [, , state]: Args): RedisReply {
  parseOnOff(state)
  return okReply
}

function parseOnOff(state: Buffer | undefined): boolean {
  if (!/^(ON|OFF)$/.test(keywordOf(state))) throw syntaxError()
  return keywordOf(state) === 'ON'
}

async function requireValidToken(client: Client): Promise<{ readonly tokenHash: string }> {
  const { tokenHash } = await client.authorize('read', client.requireLogin())
  return { tokenHash }
}

/**
 * Returns the cluster's status. Waits for a leader first, because during an election the reply would name the
 * wrong node.
 */
async function clusterStatusOf(client: Client): Promise<ClusterStatus> {
  await client.authorize('read', client.requireLogin(), maxElectionWaitMs)
  return client.server.service.status.cluster()
}

/**
 * Whether a `KEYS` command is really the Spin framework's request to read several keys, and not a listing.
 * That is so in two cases. The command has several arguments, which Redis would refuse. Or a Spin client
 * sends an argument other than `*`, the only pattern with which Spin lists keys.
 */
function isSpinGetMany(client: Client, args: Args): boolean {
  return args.length > 2 || (client.requireLogin().isSpin && truncatedTextOf(args[1]) !== '*')
}

/** Spin sends `KEYS` with a list of keys to read their values, and expects pairs of key and value. */
async function getManyForSpin(client: Client, keys: Args): Promise<RedisReply> {
  const mgetCommand = commandOf('MGET', keys[0] ?? missingArgument())
  const [values = null] = await executeCommands(client, [
    { ...mgetCommand, args: mgetCommand.args.slice(0, 1).concat(keys) },
  ])
  if (!Array.isArray(values)) return values
  const keysAndValues: RedisReply[] = []
  await forEachYielding(keys, (key, at) => keysAndValues.push(key, values[at] ?? null), client.waitOptions())
  return keysAndValues
}

async function subscribe(client: Client, names: Args, isPattern: boolean): Promise<RedisReply> {
  const permit = await client.authorize('read')
  return client.subscriptions.subscribe(names, {
    isPattern,
    database: client.requireDatabase().database,
    authorize: (keys) => client.server.service.reads.getMetadata(permit, keys),
    getFeed: () => client.currentFeed(),
  })
}

async function unsubscribe(client: Client, names: Args, isPattern: boolean): Promise<RedisReply> {
  const messages: (readonly RedisReply[])[] = []
  const unsubscribeGroup = (group: Args) => {
    for (const message of client.subscriptions.unsubscribe(group, isPattern).messages) messages.push(message)
  }
  await forEachGroupYielding(names, unsubscribeGroup, client.waitOptions())
  // Waiting messages go first. After its last confirmation, a RESP2 client would take a message for a reply.
  return { messages: [...(client.subscriptions.takeMessages()?.messages ?? []), ...messages] }
}

/**
 * Answers `CLIENT LIST`. An admin token sees every connection of this node. Any other token sees only its own
 * connections.
 */
async function listClients(client: Client, [, , option, ...values]: Args): Promise<RedisReply> {
  const filter: ClientFilter = {}
  if (keywordOf(option) === 'ID' && values.length > 0)
    filter.ids = new Set(values.map((id) => Number(parseInteger(id, 'ERR Invalid client ID'))))
  else if (keywordOf(option) === 'TYPE' && values.length === 1) {
    const type = keywordOf(values[0])
    if (type === 'NORMAL' || type === 'PUBSUB') filter.isSubscribed = type === 'PUBSUB'
    else if (['MASTER', 'REPLICA', 'SLAVE'].includes(type)) filter.ids = new Set()
    else throw new RedisError(`ERR Unknown client type '${truncatedTextOf(values[0])}'`)
  } else if (option !== undefined) throw syntaxError()
  await client.reserveMemory('output', 8 * maxClientListBytes)
  const { token } = await client.authorize('read', client.requireLogin())
  if (token.principal.type !== 'admin') filter.tokenHash = token.hash
  const listsByThread = await client.server.threadState.queryAllThreads('clients', filter)
  if (listsByThread.includes(undefined))
    throw new RedisError(
      `ERR The list of one thread must have at most ${maxClientListBytes} bytes: filter by TYPE or ID`,
    )
  return { text: listsByThread.join('') }
}

/**
 * Collects the statistics for `INFO`. Clients send `INFO` to test their connection, so it should not fail. If
 * the statistics are unavailable, for example while the node has no state, they are left empty.
 */
async function usageStatisticsOf(client: Client): Promise<UsageStatistics> {
  const { service, threadState } = client.server
  const login = client.requireLogin()
  const databases = new Map<number, { keys: number; bytes: number }>()
  try {
    for (const { name, keys, bytes = 0 } of await service.admin.listStores(
      await client.authorize('local', login, maxElectionWaitMs),
    )) {
      const database = databaseOf(login.user, name)
      if (database !== undefined && keys !== undefined) databases.set(database, { keys, bytes })
    }
  } catch (error) {
    if (!(error instanceof TrivetError) || error.code === 'unauthenticated') throw error
  }
  return {
    databases,
    counts: databases.has(0) ? sumCounts(await threadState.queryAllThreads('statistics', login)) : undefined,
  }
}

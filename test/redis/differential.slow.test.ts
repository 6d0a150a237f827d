// Sends the same commands to a real redis-server and to a node with two client threads, and compares the
// replies byte by byte. `TRIVET_SEED` selects other random commands, and `TRIVET_ROUNDS` sets their number.

import { hash } from 'node:crypto'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { commandTable } from '../../src/redis/commands/table.ts'
import { Random } from '../../src/testing/simulator/random.ts'
import { secrets } from '../support/bootstrap.ts'
import {
  type Reply,
  type RespClient,
  startNode,
  startRedis,
  startTrivet,
  type TestServer,
} from '../support/resp-client.ts'
import { fuzzLua } from './lua/fuzzer.ts'
import { luaSamples } from './lua/samples.ts'

const seed = Number(process.env['TRIVET_SEED'] ?? 1)
const rounds = Number(process.env['TRIVET_ROUNDS'] ?? 400)

type Args = readonly string[]

// The grammar of the generated commands: `A|B` is a choice, `A,B` come together, `?` makes a part optional,
// and `*` repeats it. A lower-case word stands for a generated argument of that kind.
const expiry = 'EX,seconds|PX,ms|EXAT,epochSeconds|PXAT,epochMs'
const syntax = [
  'GET|STRLEN|TYPE|GETDEL|PERSIST|INCR|DECR key',
  'TTL|PTTL|EXPIRETIME|PEXPIRETIME key',
  'MGET|EXISTS|TOUCH|DEL|UNLINK key*',
  `SET key value ${expiry}|KEEPTTL? NX|XX|get?`,
  `SET key value ${expiry}|KEEPTTL|PERSIST|NX|XX|GET*`,
  'SETEX,key,seconds|PSETEX,key,ms value',
  'SETNX|GETSET|APPEND key value',
  'MSET|MSETNX key,value*',
  `GETEX key ${expiry}|PERSIST? ${expiry}|PERSIST|NX?`,
  'GETRANGE|SUBSTR key index index',
  'SETRANGE key index value',
  'INCRBY|DECRBY key integer',
  'INCRBYFLOAT key float',
  'EXPIRE,key,seconds|PEXPIRE,key,ms|EXPIREAT,key,epochSeconds|PEXPIREAT,key,epochMs NX|XX|GT|LT? xx|gt?',
  'RENAME|RENAMENX key key',
  'COPY key key REPLACE? DB,0?',
  'GETBIT,key,index|SETBIT,key,index,bit',
  'BITCOUNT,key|BITPOS,key,bit index|index,index|index,index,BIT|index,index,BYTE?',
  'BITOP AND|OR|XOR|NOT key key*',
  'BITFIELD key GET,field,offset|SET,field,offset,operand|INCRBY,field,offset,operand|OVERFLOW,SAT|OVERFLOW,FAIL*',
  'BITFIELD_RO key GET,field,offset* SET,u8,0,1?',
  'LCS key key LEN|IDX|IDX? MINMATCHLEN,2? WITHMATCHLEN?',
  'KEYS,pattern|SCAN,0,COUNT,100,MATCH,pattern|DBSIZE|PING|ECHO,value',
]

const keys = ['a', 'b', 'ab', 'a*', '', '\xc3\xa4']
const integers = [
  '0',
  '1',
  '-1',
  '42',
  '007',
  '-0',
  '+1',
  ' 1',
  '1.0',
  '',
  '9223372036854775807',
  '-9223372036854775808',
  '9223372036854775808',
]
const floats = [
  '0.1',
  '-2.5',
  '1e30',
  '1e-20',
  '.5',
  '5.',
  '0x1.8p3',
  'inf',
  'nan',
  '1e5000',
  '1e',
  '1234567890123456',
]

class Generator extends Random {
  #expiries = 0

  readonly #kinds: Readonly<Record<string, () => string>> = {
    key: () => this.pick(keys),
    value: () =>
      this.pick(this.pick([integers, floats, ['ohmytext', 'mynewtext', '\0\xff\r\n', '\xff\xff']])),
    integer: () => this.pick(integers),
    operand: () => String(this.pick([1, 100, 2 ** 40]) * (this.below(9) - 4)),
    float: () => (this.happens(0.5) ? this.pick(floats) : `${this.next() - 0.5}e${this.below(30) - 10}`),
    index: () => (this.happens(0.05) ? 'x' : String(this.below(36) - 12)),
    bit: () => this.pick(['0', '1', '0', '1', '2']),
    field: () => this.pick(['u1', 'u8', 'i5', 'i16', 'u63', 'i64', 'u8', 'i5', 'u64']),
    offset: () => this.pick(['', '#']) + this.below(9),
    pattern: () =>
      this.pick(['*', 'a*', '?', '??', '[a-b]', '[^a]*', 'a\\*', '*b', '[b-a', '[a-]', '**?', '']),
    seconds: () => this.#expiry(1, 0),
    ms: () => this.#expiry(1000, 0),
    epochSeconds: () => this.#expiry(1, 9e10),
    epochMs: () => this.#expiry(1000, 9e10),
  }

  /**
   * Generates an expiry. Any two expiries lie far apart, so that comparing them does not depend on the clock.
   */
  #expiry(perSecond: number, base: number): string {
    if (this.happens(0.15)) return this.pick(['0', '-1', '1.5', '9223372036854775808'])
    this.#expiries += 1
    return String((base + 2000 * ((this.#expiries * 61_803) % 100_003)) * perSecond)
  }

  command(): Args {
    const args = this.pick(syntax)
      .split(' ')
      .flatMap((part) => {
        const count = part.endsWith('*') ? 1 + this.below(3) : part.endsWith('?') ? this.below(2) : 1
        const choices = part.replace(/[?*]$/, '').split('|')
        return Array.from({ length: count }, () => this.pick(choices).split(','))
          .flat()
          .map((kind) => this.#kinds[kind]?.() ?? kind)
      })
    // Most commands keep their arguments, and the rest get one too few or too many. `KEYS` and `SCAN` are
    // exempt, because Trivet accepts more arguments of `KEYS` for Spin, and Redis pages a `SCAN` without
    // `COUNT`.
    if (this.happens(0.96) || args[0] === 'KEYS' || args[0] === 'SCAN') return args
    return this.happens(0.5) && args.length > 1 ? args.slice(0, -1) : [...args, 'a']
  }

  /** Generates one round of commands. Some are called from a Lua script, and some are in transactions. */
  round(): Args[] {
    const some = () =>
      Array.from({ length: 1 + this.below(3) }, () => {
        const script = `return redis.${this.pick(['call', 'pcall'])}(unpack(ARGV))`
        return this.happens(0.8)
          ? this.command()
          : [this.pick(['EVAL', 'EVAL', 'EVAL_RO']), script, '0', ...this.command()]
      })
    const watch = this.happens(0.1) ? [['WATCH', this.pick(keys)]] : []
    const part = () => (this.happens(0.3) ? [['MULTI'], ...some(), ['EXEC']] : some())
    return [...watch, ...part(), ...part(), ...part()]
  }
}

const sha = hash('sha1', 'return\t7')
const channel = '__keyspace@0__:k'

/**
 * Fixed command sequences, each for a new connection. For a command marked `~`, only the types of the reply
 * are compared, because its content describes the server.
 */
const fixedSequences = [
  `AUTH ${secrets.admin}; ~AUTH wrong; AUTH a b c; ~HELLO; HELLO 4; HELLO x; HELLO 2 AUTH a; HELLO 2 ODD; RESET; GET k; ~HELLO; QUIT`,
  'PING a b; ECHO; ~TIME; ~WAIT 0 0; WAIT x 0; WAIT 0 -1; NONSENSE a b; constructor; CLIENT; ~CLIENT ODD; CLIENT|ID; ~INFO; INFO none',
  'SET k 0; SELECT 1; GET k; SET k 1; DBSIZE; FLUSHDB; SELECT 0; GET k; SELECT x; SELECT -1; ~SELECT 99',
  'MULTI; SELECT 1; SET k 1; GETDEL k; SELECT 0; EXEC; WATCH k; SELECT 1; MULTI; PING; EXEC',
  'RANDOMKEY; SET k v; RANDOMKEY; FLUSHDB odd; FLUSHALL SYNC ASYNC; GET k; FLUSHALL ASYNC; GET k',
  'SET k v; SCAN x; SCAN 0 COUNT 0; SCAN 0 COUNT 1.5; SCAN 0 MATCH; SCAN 0 TYPE list; SCAN 0 TYPE string',
  'SET k v EXAT 1; GET k; SET k v; GETEX k PXAT 1; GET k; SET k v PX 9007199254740991; EXPIRE k 9223372036854776; PEXPIREAT k 9223372036854770000; GET k',
  'EXEC; DISCARD; MULTI; MULTI; WATCH k; SET k v; DISCARD; MULTI; EXEC; MULTI; EXEC now; EXEC; MULTI; GET; SET k v; EXEC; GET k',
  'SET a 1; MULTI; SET k v; DBSIZE; FLUSHDB; SET b 1; RANDOMKEY; UNWATCH; CLIENT SETNAME n; CLIENT GETNAME; EXEC; KEYS *',
  'WATCH k; SET k v; DEL k; MULTI; EXEC; WATCH k; SET k v; UNWATCH; MULTI; EXEC; WATCH k; FLUSHDB; MULTI; EXEC; WATCH k; SET a 1; MULTI; EXEC',
  `SCRIPT FLUSH; EVALSHA ${sha} 0; SCRIPT LOAD return\t7; EVALSHA ${sha.toUpperCase()} 0; EVALSHA_RO ${sha} 1 k; SCRIPT EXISTS ${sha} x`,
  `SCRIPT FLUSH odd; SCRIPT FLUSH SYNC; MULTI; EVALSHA ${sha} 0; SCRIPT LOAD return\t7; EVALSHA ${sha} 0; EXEC; SCRIPT KILL`,
  `SCRIPT LOAD (; SCRIPT EXISTS ${hash('sha1', '(')}; EVAL return -1; EVAL return 2 k; EVAL return x; EVALSHA x x; EVAL_RO #!lua\nreturn 0`,
  `SUBSCRIBE ${channel}; PSUBSCRIBE ${channel}*; PING; GET k; UNSUBSCRIBE; PUNSUBSCRIBE ${channel}*; UNSUBSCRIBE; GET k`,
  'CLIENT GETNAME; CLIENT SETNAME a\nb; ~CLIENT ID; ~CLIENT INFO; ~CLIENT LIST; CLIENT LIST TYPE master; CLIENT LIST TYPE x; CLIENT LIST ID x',
  'CLIENT NO-EVICT on; CLIENT NO-EVICT x; CLIENT REPLY ON; CLIENT TRACKINGINFO; CLIENT GETREDIR; ~CLIENT CACHING YES',
  '~HELLO 3; CLIENT TRACKING ON OPTIN NOLOOP; CLIENT CACHING YES; CLIENT TRACKINGINFO; CLIENT GETREDIR; CLIENT TRACKING OFF',
  '~COMMAND COUNT; COMMAND INFO none; COMMAND DOCS none; COMMAND GETKEYS MSET a 1 b 2; COMMAND GETKEYS EVAL s 1 a b; COMMAND GETKEYS none a',
  'CONFIG GET maxmemory-p*; CONFIG GET none; CONFIG SET notify-keyspace-events KEA',
].map((sequence) => sequence.split('; '))

/** The commands that a standalone Redis 7.0 lacks. `cluster.slow.test.ts` and `server.slow.test.ts` test them. */
const notInReference = /^(CLUSTER\||READONLY|READWRITE|CLIENT\|(SETINFO|MAINT_NOTIFICATIONS|NO-TOUCH))/

function typesOf(reply: Reply): Reply {
  if (typeof reply !== 'string') return reply.map(typesOf)
  return reply.replace(reply.startsWith('-') ? / .*/ : /(?<=.).*/s, '')
}

/**
 * Removes the differences that Redis allows: the order of keys, and the time that passes between the two
 * servers' commands.
 */
function normalize(args: Args, reply: Reply, reference: Reply): Reply {
  const name = (args[0]?.startsWith('EVAL') ? args[3] : args[0]) ?? ''
  if (typeof reply !== 'string') {
    const sort = (list: Reply) => (typeof list === 'string' ? list : list.toSorted())
    return name === 'KEYS' ? sort(reply) : name === 'SCAN' ? reply.map(sort) : reply
  }
  if (!/^P?(TTL|EXPIRETIME)$/.test(name) || !/^:\d+$/.test(reply)) return reply
  const difference = Math.abs(Number(reply.slice(1)) - Number(reference.slice(1)))
  return difference < (name.startsWith('P') ? 60_000 : 60) ? reference : reply
}

function transcript(
  commands: readonly Args[],
  replies: readonly Reply[],
  references: readonly Reply[],
): string[] {
  return commands.map((args, at) => {
    const reply = replies[at] ?? ''
    const reference = references[at] ?? ''
    const normal =
      args[0] === 'EXEC' && typeof reply !== 'string'
        ? reply.map((item, n) => normalize(commands[at - reply.length + n] ?? [], item, reference[n] ?? ''))
        : normalize(args, reply, reference)
    return `${JSON.stringify(args)} ${JSON.stringify(normal)}`
  })
}

function generate(version: number): readonly Args[][] {
  const generator = new Generator(seed * 10 + version)
  return Array.from({ length: rounds }, () => generator.round())
}

let redis: TestServer
let trivet: TestServer
const cleanups: (() => Promise<void>)[] = []

beforeAll(async () => {
  redis = await startRedis()
  cleanups.push(redis.close)
  const node = await startNode()
  trivet = await startTrivet(node, 2)
  cleanups.push(trivet.close, () => node.close())
})

afterAll(async () => {
  for (const cleanup of cleanups) await cleanup()
})

describe.each([2, 3])('RESP%d', (version) => {
  async function open(): Promise<readonly [RespClient, RespClient]> {
    const clients = [await redis.open(), await trivet.open()] as const
    for (const client of clients) await client.pipeline([`HELLO ${version}`, 'FLUSHDB'])
    return clients
  }

  it(`answers generated commands as Redis does (seed ${seed})`, async () => {
    const [reference, client] = await open()
    for (const [n, round] of generate(version).entries()) {
      const state = [['MGET', ...keys], ...keys.map((key) => ['PEXPIRETIME', key])]
      const commands = [...round, ...state]
      const expected = await reference.pipeline(commands)
      const replies: Reply[] = []
      for (const part of n % 2 === 0 ? [commands] : [...round.map((args) => [args]), state])
        replies.push(...(await client.pipeline(part)))
      expect(transcript(commands, replies, expected), `round ${n}`).toEqual(
        transcript(commands, expected, expected),
      )
    }
  })

  it('answers connection and server commands as Redis does', async () => {
    for (const sequence of fixedSequences) {
      const clients = await open()
      for (const line of sequence) {
        const replies = await Promise.all(clients.map((client) => client.send(line.replace('~', ''))))
        const [expected, seen] = line.startsWith('~') ? replies.map(typesOf) : replies
        expect.soft(seen, `${line} in ${sequence.join('; ')}`).toEqual(expected)
      }
    }
  })

  it('runs Lua as Redis does', async () => {
    const [reference, client] = await open()
    for (const script of luaSamples) {
      const commands = [['EVAL', script, '1', 'k', '5', 'text'], 'GET k']
      let replies = await client.pipeline(commands)
      // Retry, because on a busy machine a long sample can miss its deadline. The script has changed nothing
      // then.
      while (String(replies[0]).includes('must finish within')) replies = await client.pipeline(commands)
      expect.soft(replies, script).toEqual(await reference.pipeline(commands))
    }
  })

  it('describes the arguments and keys of its commands as Redis does, except for KEYS and UNWATCH', async () => {
    const [reference, client] = await open()
    const positions = (entry: Reply = '') => [1, 2, 4, 5, 6].map((at) => entry[at])
    const [, ...entries] = await client.send('COMMAND')
    expect(await client.send('COMMAND LIST')).toEqual(['*', ...entries.map(([, name]) => name)])
    for (const entry of entries) {
      const name = String(entry[1]).slice(1)
      // Trivet accepts more arguments for these commands, because Spin sends them.
      if (name === 'keys' || name === 'unwatch') continue
      expect.soft(positions(entry)).toEqual(positions((await reference.send(`COMMAND INFO ${name}`))[1]))
    }
  })

  it("refuses each of Redis's data commands that it lacks with UNSUPPORTED, also in a script or a transaction", async () => {
    const [reference, client] = await open()
    const names: string[] = []
    for (const category of ['write', 'list', 'set', 'sortedset', 'hash', 'stream', 'geo', 'hyperloglog'])
      for (const name of (await reference.send(`COMMAND LIST FILTERBY ACLCAT ${category}`)).slice(1))
        names.push(String(name).slice(1).toUpperCase())
    const lacking = names.filter((name) => !commandTable.has(name)).map((name) => name.split('|'))
    expect(lacking.length).toBeGreaterThan(100)
    const unsupported = expect.stringMatching(/^-UNSUPPORTED /)
    for (const command of lacking) {
      const script = ['EVAL', 'return redis.call(unpack(ARGV))', '0', ...command]
      expect
        .soft(await client.pipeline([command, script, 'MULTI', command, 'DISCARD']), String(command))
        .toEqual([unsupported, unsupported, '+OK', unsupported, '+OK'])
    }
  })

  it('the comparison with a real Redis exercises every Redis command that Trivet supports', () => {
    const lines = [...fixedSequences.flat(), 'COMMAND LIST'].map((line) => line.replace('~', '').split(' '))
    const sent = new Set(
      [...generate(version).flat(), ...lines].flatMap(([name, sub]) => [name, `${name}|${sub}`]),
    )
    expect([...commandTable.keys()].filter((name) => !sent.has(name) && !notInReference.test(name))).toEqual(
      [],
    )
  })
})

it(`gives the same replies as Redis for generated, deeply nested Lua scripts and for the scripts that run next: seed ${seed}`, async () => {
  expect(await fuzzLua({ seed, pairs: 100 })).toEqual({ pairs: 100, differences: [] })
})

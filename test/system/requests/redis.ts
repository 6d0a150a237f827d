// Generates Redis commands: alone, in a pipeline, or in a MULTI.

import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { redisErrors } from './documented.ts'
import { type Draw, limits } from './draw.ts'
import { drawHangUp, type Protocol, type Response } from './request.ts'
import { exchangeRaw } from './socket.ts'

type Word = string | Buffer

// The syntax of the commands. `A|B` is a choice, `A,B` is a sequence of words, `?` makes a part optional, and
// `*` repeats it. A lower-case word names an argument.
const expiry = 'EX,seconds|PX,ms|EXAT,epochSeconds|PXAT,epoch'
export const keySyntax = [
  'GET|STRLEN|TYPE|TTL|PTTL|EXPIRETIME|PEXPIRETIME|GETDEL|PERSIST|INCR|DECR key',
  'MGET|EXISTS|TOUCH|DEL|UNLINK key*',
  `SET key value ${expiry}`,
  `SET key value ${expiry}|KEEPTTL? NX|XX|IFEQ,value? GET?`,
  'SETEX key seconds value',
  'PSETEX key ms value',
  'SETNX|GETSET|APPEND key value',
  'MSET|MSETNX key,value*',
  `GETEX key ${expiry}|PERSIST?`,
  'GETRANGE|SUBSTR key number number',
  'SETRANGE key offset value',
  'GETBIT,key,offset|SETBIT,key,offset,number',
  'BITCOUNT,key|BITPOS,key,number number,number? BIT|BYTE?',
  'BITOP AND|OR|XOR|NOT key key*',
  'BITFIELD|BITFIELD_RO key GET,u8,offset|SET,i64,offset,number|INCRBY,u63,#1,number|OVERFLOW,SAT*',
  'LCS key key LEN|IDX? MINMATCHLEN,number?',
  'EVAL,script|EVAL,script|EVAL_RO,script|EVALSHA,digest|EVALSHA_RO,digest number key value ms key',
  'EVAL script 1 key value ms key',
  'INCRBY|DECRBY|INCRBYFLOAT key number',
  'EXPIRE,key,seconds|PEXPIRE,key,ms|EXPIREAT,key,epochSeconds|PEXPIREAT,key,epoch NX|XX|GT|LT?',
  'RENAME|RENAMENX key key',
  'COPY key key REPLACE? DB,0|DB,number?',
]
const storeSyntax = [
  'KEYS pattern',
  'SCAN 0|number MATCH,pattern? COUNT,number? TYPE,text?',
  'RANDOMKEY|DBSIZE|FLUSHDB|FLUSHALL,ASYNC',
  'WATCH key*',
  'SCRIPT LOAD,script|EXISTS,digest|FLUSH|KILL',
  'CLIENT LIST ID,number|TYPE,normal?',
  'SUBSCRIBE|PSUBSCRIBE channel*',
]
const connectionSyntax = [
  'PING|ECHO|INFO|COMMAND|TIME|READONLY|UNWATCH|EXEC|DISCARD|RESET|HSET|text text?',
  'SELECT|WAIT|HELLO 3|number SETNAME,text?',
  'AUTH text text?',
  'COMMAND INFO|GETKEYS,MSET|DOCS text*',
  'CONFIG GET pattern',
  'CLUSTER SLOTS|SHARDS|NODES|INFO|MYID|KEYSLOT,key|text',
  'CLIENT ID|INFO|GETNAME|SETNAME,value|CACHING,text|TRACKINGINFO|text',
  'CLIENT TRACKING ON BCAST|OPTIN|OPTOUT? PREFIX,key*',
  'UNSUBSCRIBE|PUNSUBSCRIBE channel*',
]

/** The Lua scripts. Each gets one key, and three arguments: a value, a TTL and an undeclared key. */
const scripts = [
  "return redis.call('set', KEYS[1], ARGV[1], 'px', ARGV[2] + 0)",
  "return {redis.pcall('incr', KEYS[1]), redis.pcall('pexpire', KEYS[1], ARGV[2])}",
  "return {redis.pcall('get', ARGV[3]), redis.pcall('append', ARGV[3], ARGV[1])}",
  "return redis.call('mget', unpack(redis.call('keys', '*')))",
  "return {{ok = ARGV[3] .. '.'}, pcall(cjson.decode, ARGV[1]), (pcall(cmsgpack.unpack, ARGV[1]))}",
  "redis.call('del', KEYS[1]) local text = 'x' while true do text = text .. text end",
]

const kinds: Readonly<Record<string, (draw: Draw) => Word>> = {
  key: (draw) => Buffer.from(draw.key(), draw.happens(0.2) ? 'latin1' : 'utf8'),
  value: (draw) => draw.value(),
  number: (draw) => draw.numeral(1),
  seconds: (draw) => draw.numeral(600, limits.ttlMs / 1000),
  ms: (draw) => draw.numeral(600_000, limits.ttlMs),
  epoch: (draw) => String(draw.epoch()),
  epochSeconds: (draw) => String(Math.round(draw.epoch() / 1000)),
  text: (draw) => draw.text('string', 4096),
  digest: (draw) => draw.text(hash('sha1', draw.pick(scripts)), 40),
  script: (draw) => draw.either<Word>(draw.pick(scripts), () => draw.value()),
  offset: (draw) => draw.numeral(3, limits.value),
  pattern: (draw) =>
    draw.either('in/*', () => draw.pick(['*', '*x', '?', '[a-', '\\']).repeat(10 ** draw.below(7))),
  channel: (draw) => draw.text(`__keyspace@0__:in/${draw.below(100_000)}`, limits.key),
}

export function command(draw: Draw, syntax: readonly string[]): Word[] {
  const words = draw
    .pick(syntax)
    .split(' ')
    .flatMap((part) => {
      const one = () =>
        draw
          .pick(part.replace(/[?*]$/, '').split('|'))
          .split(',')
          .map((word) => kinds[word]?.(draw) ?? word)
      if (part.endsWith('*')) return draw.list(limits.operations, one).flat()
      return part.endsWith('?') && draw.happens(0.5) ? [] : one()
    })
  if (draw.happens(0.95)) return words
  return draw.happens(0.5) ? words.slice(0, 1 + draw.below(words.length)) : [...words, draw.numeral(1)]
}

export function encode(...commands: readonly (readonly Word[])[]): Buffer {
  const parts = commands.flatMap((words) => [
    `*${words.length}\r\n`,
    ...words.flatMap((word) => [`$${Buffer.byteLength(word)}\r\n`, word, '\r\n']),
  ])
  return Buffer.concat(parts.map((part) => (typeof part === 'string' ? Buffer.from(part) : part)))
}

/**
 * Parses RESP replies, and returns the first line of each complete reply. Throws for invalid RESP, and for
 * undocumented errors.
 */
export function readReplies(text: string): string[] {
  let at = 0
  const read = (): string | undefined => {
    const end = text.indexOf('\r\n', at)
    if (end === -1) return undefined
    const line = text.slice(at, end)
    at = end + 2
    assert.match(line, /^([-+].+|_|:-?\d{1,19}|[$=*%~>](\d+|-1))$/s, `this is no RESP: ${line.slice(0, 200)}`)
    const type = line.charAt(0)
    const count = Number(line.slice(1))
    if (type === '-') assert(redisErrors.has(codeOf(line)), `this error is not documented: ${line}`)
    if ('$='.includes(type) && count >= 0) at += count + 2
    const items = type === '%' ? 2 * count : '*~>'.includes(type) ? count : 0
    for (let n = 0; n < items; n++) if (read() === undefined) return undefined
    return at <= text.length ? line : undefined
  }
  const lines: string[] = []
  for (let line = read(); line !== undefined; line = read()) lines.push(line)
  return lines
}

function codeOf(error: string): string {
  return error.slice(1).split(' ', 1)[0] ?? ''
}

function several(draw: Draw, limit: number): Word[][] {
  if (draw.happens(0.06)) return draw.bulk().map((entry) => ['SET', ...entry])
  return [command(draw, keySyntax), ...draw.list(limit - 1, () => command(draw, keySyntax))]
}

export const redis: Protocol = (draw, { role }) => {
  const kind = draw.pick(['key', 'key', 'key', 'store', 'connection', 'pipeline', 'multi'] as const)
  const commands = {
    key: () => [command(draw, keySyntax)],
    store: () => [command(draw, storeSyntax)],
    connection: () => [command(draw, connectionSyntax)],
    // A node combines up to 256 pipelined commands.
    pipeline: () => several(draw, 256),
    multi: () => [['MULTI'], ...several(draw, limits.operations), ['EXEC']],
  }[kind]()
  const store = role === 'app' ? 'self' : draw.either('default', () => 'small')
  const hello = ['HELLO', draw.pick(['2', '3']), 'AUTH', store]
  const { receivedBytes, ...hangUp } = drawHangUp(draw)
  // A pipeline is always sent completely, because its first commands would take effect even if the client
  // disconnected.
  const sentShare = kind === 'pipeline' ? undefined : hangUp.sentShare
  // A client disconnects early only after a single command, because with several, the first replies come
  // before the last command has taken effect.
  const leavesEarly = commands.length === 1
  return {
    input: { hello, commands, sentShare, receivedBytes },
    mayUseOldGrants: kind === 'connection',
    copies: commands.some(([name]) => /^(COPY|RENAME|BITOP)/.test(String(name))),
    send: async ({ redisPort, secret, connected }): Promise<Response> => {
      const all = encode(...commands)
      const { text, isWhole } = await exchangeRaw(redisPort, {
        greeting: encode([...hello, secret]),
        connected,
        receivedBytes: leavesEarly ? receivedBytes : Number.POSITIVE_INFINITY,
        ...(sentShare === undefined
          ? { bytes: Buffer.concat([all, encode(['QUIT'])]) }
          : { bytes: all.subarray(0, Math.floor(all.length * sentShare)), lingerMs: 0 }),
      })
      const [, ...replies] = readReplies(text)
      if (sentShare !== undefined) return { outcome: 'abandoned', code: 'hung up', text }
      if (!isWhole || text.includes('is not known')) return { outcome: 'unknown', code: 'unknown', text }
      if (!/^-(ERR Protocol error|UNSUPPORTED A command must)/.test(replies.at(-1) ?? '')) {
        assert(
          replies.pop() === '+OK' && replies.length >= commands.length,
          `replies are missing after ${text.slice(-300)}`,
        )
      }
      const deciding = kind === 'multi' ? replies.slice(-1) : replies
      if (deciding.every((line) => line.startsWith('-')))
        return { outcome: 'refused', code: codeOf(deciding[0] ?? ''), text }
      return { outcome: 'accepted', code: 'OK', text }
    },
  }
}

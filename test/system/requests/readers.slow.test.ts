// Fuzzes Trivet's own parsers of RESP and HTTP. `TRIVET_SEEDS=100000` runs more seeds.

import { createServer } from 'node:http'
import { Duplex } from 'node:stream'
import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { readHead } from '../../../src/api/http/fast-request.ts'
import { CommandReader } from '../../../src/redis/resp/command-reader.ts'
import { RedisError } from '../../../src/redis/resp/errors.ts'
import { Draw } from './draw.ts'
import { httpBytes } from './raw.ts'
import { encode } from './redis.ts'

const seeds = Array.from({ length: Number(process.env['TRIVET_SEEDS'] ?? 1500) }, (_, at) => at + 1)
const timeout = 20_000 + 10 * seeds.length
const maxBytes = 200_000

/**
 * The commands that the RESP parser finds in these chunks. The parser may fail with a `RedisError`, but with
 * no other error.
 */
function commandsIn(chunks: readonly Buffer[]): string[][] {
  const reader = new CommandReader(maxBytes)
  const commands: string[][] = []
  try {
    for (const chunk of chunks) {
      reader.add(chunk)
      for (let next = reader.nextCommand(); next !== undefined; next = reader.nextCommand())
        commands.push(next.args.map((word) => word.toString('latin1')))
      expect(reader.bufferedBytes).toBeLessThanOrEqual(maxBytes)
    }
  } catch (error) {
    if (!(error instanceof RedisError)) throw error
  }
  return commands
}

function split(draw: Draw, bytes: Buffer): Buffer[] {
  const cuts = [0, ...Array.from({ length: draw.below(30) }, () => draw.below(bytes.length))].sort(
    (a, b) => a - b,
  )
  return cuts.map((from, at) => bytes.subarray(from, cuts[at + 1])).filter(({ length }) => length > 0)
}

it('the RESP parser reads the same commands however the bytes are split, even if they are malformed', {
  timeout,
}, () => {
  for (const seed of seeds) {
    const draw = new Draw(seed)
    const commands = draw.list(5, () =>
      ['SET', ...draw.list(20, () => draw.text('$1', 5))].map((word) => Buffer.from(word)),
    )
    const bytes = Buffer.concat([encode(...commands), Buffer.from('ECHO "a\\x20b" \'c\'\r\n')])
    const expected = [
      ...commands.map((words) => words.map((word) => word.toString('latin1'))),
      ['ECHO', 'a b', 'c'],
    ]
    expect(commandsIn(split(draw, bytes)), `seed ${seed}`).toEqual(expected)
    const corrupted = draw.mutated(bytes)
    expect(commandsIn(split(draw, corrupted)), `seed ${seed}`).toEqual(commandsIn([corrupted]))
  }
})

/** The complete requests and the errors that `node:http` finds in these bytes. */
async function readByNode(bytes: Buffer): Promise<unknown[]> {
  const found: unknown[] = []
  const server = createServer({ maxHeaderSize: 2 ** 20 }, (request) => {
    const { method, url, headers } = request
    let body = ''
    request.setEncoding('latin1').on('data', (text) => {
      body += text
    })
    request.on('end', () => found.push({ method, url, headers: { ...headers }, body }))
  })
  const socket = new Duplex({ read: () => undefined, write: (_chunk, _encoding, done) => done() })
  server.on('clientError', (error) => found.push(error.message)).emit('connection', socket)
  socket.push(bytes)
  await turn()
  socket.destroy()
  return found
}

it('the HTTP fast path accepts a request only if node:http parses the same request from the same bytes', {
  timeout,
}, async () => {
  let compared = 0
  for (const seed of seeds) {
    const draw = new Draw(seed)
    const valid = httpBytes(draw, 'secret')
    const bytes = draw.mutated(valid)
    const head = readHead(bytes, readHead(valid, undefined)?.headers)
    // Other paths never take the fast path.
    if (head === undefined || head.requestBytes > bytes.length || !head.url.startsWith('/v1/stores/'))
      continue
    const { method, url, headers, bodyOffset, requestBytes: size } = head
    const ours = {
      method,
      url,
      headers: headers.parsedHeaders,
      body: bytes.toString('latin1', bodyOffset, size),
    }
    expect([ours], `seed ${seed}`).toEqual(await readByNode(bytes.subarray(0, size)))
    compared += 1
  }
  expect(compared).toBeGreaterThan(seeds.length / 5)
})

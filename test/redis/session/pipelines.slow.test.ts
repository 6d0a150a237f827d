// A pipeline of any command lets other work run, and that work does the pipeline no harm. Time is virtual:
// the clock of the slices advances by one millisecond for each answer.

import { hash } from 'node:crypto'
import { once } from 'node:events'
import { connect } from 'node:net'
import { Duplex } from 'node:stream'
import { setImmediate as turn } from 'node:timers/promises'
import { connect as connectTls } from 'node:tls'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { commandTable } from '../../../src/redis/commands/table.ts'
import { RedisServer } from '../../../src/redis/server.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { createService } from '../../../src/service/service.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { bootstrapRecord, secrets } from '../../support/bootstrap.ts'
import { leastCpuMs } from '../../support/cpu-time.ts'
import { hashOf } from '../../support/fake-node.ts'
import { listeningLogger } from '../../support/http-client.ts'
import { RespClient, startNode } from '../../support/resp-client.ts'
import { fileOf } from '../../support/tls-node.ts'
import { AnswersPerTurn, replaceInRealClock } from '../../support/turns.ts'

const times = <Item>(count: number, item: Item) => Array<Item>(count).fill(item)

async function serve({ msPerAnswer = 1, hasTls = false } = {}) {
  const node = await startNode()
  const service = createService({ node, limits: { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes } })
  const answers = new AnswersPerTurn()
  const executed: string[] = []
  const logger = listeningLogger()
  let now = Math.ceil(performance.now())
  const onAnswer = () => {
    now += msPerAnswer
    answers.count()
  }
  const took = (name: string) => {
    executed.push(name)
    onAnswer()
  }
  const server = await RedisServer.create({
    service,
    logger,
    tls: hasTls ? { cert: fileOf('first', 'crt'), key: fileOf('first', 'key') } : undefined,
    metrics: { took, failed: onAnswer, timed() {} },
  })
  await server.listen({ host: '127.0.0.1', port: 0 })
  node.redis = `127.0.0.1:${server.port}`
  const pause = vi.fn((): Promise<void> => turn())
  replaceInRealClock({ monotonic: () => now, turn: pause })
  onTestFinished(async () => {
    await server.close()
    await node.close()
  })
  const open = async (login = `AUTH ${secrets.admin}`) => {
    const client = new RespClient(server.port)
    await client.send(login)
    return client
  }
  /** Runs `work` while the next pipeline pauses for the first time after its command `name`. */
  const duringPauseAfter = (name: string, work: () => Promise<unknown>) =>
    new Promise((resolve, reject) => {
      executed.length = 0
      pause.mockImplementation(() => {
        if (!executed.includes(name)) return turn()
        pause.mockReset()
        return work().then(resolve, reject)
      })
    })
  return { node, service, server, logger, answers, executed, pause, open, duringPauseAfter }
}

function advanceClockAtEachLook(): void {
  let now = realClock.monotonic()
  replaceInRealClock({ monotonic: () => ++now })
}

const script = 'return(1)'
const scriptSha = hash('sha1', script)

/** Valid arguments for the commands that do not accept `1` for each. */
const argsByCommand: Readonly<Record<string, string>> = {
  AUTH: secrets.admin,
  BITOP: 'AND 1 1',
  COPY: '1 2',
  SCAN: '0',
  SUBSCRIBE: '__keyspace@0__:k',
  PSUBSCRIBE: '__keyspace@0__:k*',
  EVAL: `${script} 0`,
  EVAL_RO: `${script} 0`,
  EVALSHA: `${scriptSha} 0`,
  EVALSHA_RO: `${scriptSha} 0`,
  'SCRIPT|LOAD': script,
  'CLIENT|SETINFO': 'LIB-NAME a',
  'CLIENT|NO-EVICT': 'ON',
  'CLIENT|NO-TOUCH': 'ON',
  'CLIENT|MAINT_NOTIFICATIONS': 'OFF',
  'CLIENT|REPLY': 'ON',
  'CLIENT|TRACKING': 'OFF',
  'CLIENT|CACHING': 'YES',
  'COMMAND|GETKEYS': 'GET k',
  'CONFIG|SET': 'notify-keyspace-events KEA',
}

/** What must come before each repeat of a command, for it to be accepted. */
const preambleByCommand: Readonly<Record<string, readonly string[]>> = {
  EXEC: ['MULTI'],
  DISCARD: ['MULTI'],
  'CLIENT|MAINT_NOTIFICATIONS': ['HELLO 3', 'CLIENT SETINFO LIB-NAME node-redis'],
  'CLIENT|CACHING': ['HELLO 3', 'CLIENT TRACKING ON OPTIN'],
}

/** `QUIT` ends its pipeline. */
const samples = [...commandTable]
  .filter(([name]) => name !== 'QUIT')
  .map(([name, { arity }]) => {
    const words = name.split('|')
    const args = argsByCommand[name]?.split(' ') ?? times(Math.abs(arity) - words.length, '1')
    return { name, request: [...words, ...args].join(' ') }
  })

describe('a pipeline lets other clients be served', () => {
  /** A slice of 5 ms ends after six answers. The metrics report some errors twice. */
  const maxAnswersPerTurn = 7

  it('whichever command it repeats', async () => {
    const { answers, open } = await serve()
    const maxGroupCommands = 256
    for (const { name, request } of samples) {
      const client = await open()
      await client.pipeline(['SET 1 1', `SCRIPT LOAD ${script}`])
      const unit = [...(preambleByCommand[name] ?? []), request]
      answers.takeMost()
      const replies = await client.pipeline(times(maxGroupCommands + 20, unit).flat())
      expect.soft(answers.takeMost(), name).toBeLessThanOrEqual(maxGroupCommands + 2 * maxAnswersPerTurn)
      // No script is running that could be killed.
      if (name !== 'SCRIPT|KILL')
        expect
          .soft(String(replies[unit.length - 1]), `add ${name} to argsByCommand`)
          .not.toMatch(/^-|^closed/)
      client.socket.destroy()
    }
  })

  it.each([
    { when: 'without a token', login: 'PING', setUp: [], suffix: '' },
    { when: 'or queued by MULTI, with seven more arguments', setUp: ['MULTI'], suffix: ' x'.repeat(7) },
    { when: 'in subscriber mode', setUp: ['SUBSCRIBE __keyspace@0__:k'], suffix: '' },
  ])('whichever command is refused $when', async ({ login, setUp, suffix }) => {
    const { answers, open } = await serve()
    for (const { name, request } of [...samples, { name: 'unknown', request: 'NOTHING' }]) {
      const client = await open(login)
      await client.pipeline(setUp)
      await turn()
      answers.takeMost()
      expect(await client.pipeline(times(20, request + suffix)), name).not.toContain('closed')
      expect.soft(answers.takeMost(), name).toBeLessThanOrEqual(maxAnswersPerTurn)
      client.socket.destroy()
    }
  })

  it.each([
    { who: 'with a token', login: `AUTH ${secrets.admin}` },
    { who: 'without a token', login: 'PING' },
  ])('even if each command is a TLS record of its own, $who', async ({ login }) => {
    const { server, answers } = await serve({ hasTls: true })
    const tcp = connect(server.port, '127.0.0.1')
    // The relay confirms each write at once, so that the records pile up in the corked socket.
    const relay = new Duplex({
      read() {},
      write(record, _, done) {
        tcp.write(record)
        done()
      },
    })
    tcp.on('data', (bytes) => relay.push(bytes))
    const client = connectTls({ socket: relay, rejectUnauthorized: false })
    onTestFinished(() => void client.destroy())
    client.write(`${login}\n`)
    await once(client, 'data')
    tcp.cork()
    for (const line of [...times(100, 'CLIENT ID\n'), 'QUIT\n'])
      await new Promise((done) => client.write(line, done))
    answers.takeMost()
    tcp.uncork()
    await once(tcp, 'close')
    expect(answers.takeMost()).toSatisfy((most) => most > 0 && most <= 2 * maxAnswersPerTurn)
  })

  it('after each command, if it has no token', async () => {
    const { open, pause } = await serve({ msPerAnswer: 0 })
    await (await open('PING')).pipeline(times(20, 'PING'))
    expect(pause).toHaveBeenCalledTimes(19)
  })

  it('even beside many other pipelines', async () => {
    const { answers, open } = await serve()
    const clients = await Promise.all(Array.from({ length: 40 }, () => open()))
    await turn()
    answers.takeMost()
    await Promise.all(clients.map((client) => client.pipeline(times(30, 'CLIENT ID'))))
    // With a whole slice for each connection, a turn would have six answers for each.
    expect(answers.takeMost()).toBeLessThanOrEqual(3 * clients.length)
  })

  it.each([
    { clientCount: 1, minPauses: 10 },
    { clientCount: 10, minPauses: 200 },
  ])(
    'while EXEC answers the commands without keys, on $clientCount connections',
    async ({ clientCount, minPauses }) => {
      const { open, pause } = await serve()
      const clients = await Promise.all(Array.from({ length: clientCount }, () => open()))
      for (const client of clients) await client.pipeline(['MULTI', ...times(60, 'INFO')])
      // Those commands are no answers of their own, so each look at the clock takes a millisecond.
      advanceClockAtEachLook()
      pause.mockClear()
      for (const reply of await Promise.all(clients.map((client) => client.send('EXEC'))))
        expect(reply).toHaveLength(61)
      expect(pause.mock.calls.length).toBeGreaterThanOrEqual(minPauses)
    },
  )

  it('even if it has only blank lines', async () => {
    const { open, pause } = await serve()
    const client = await open()
    advanceClockAtEachLook()
    client.socket.end('\n'.repeat(20_000))
    await once(client.socket, 'close')
    expect(pause).toHaveBeenCalled()
  })
})

it('a single command waits for no turn, however long it takes', async () => {
  const { open, pause } = await serve({ msPerAnswer: 10 })
  const client = await open()
  for (const request of times(3, 'PING')) await client.send(request)
  expect(pause).not.toHaveBeenCalled()
})

it('single commands of many clients wait for no turn, even on a slow machine', async () => {
  const { open, pause } = await serve()
  const clients = await Promise.all(Array.from({ length: 10 }, () => open()))
  advanceClockAtEachLook()
  await Promise.all(clients.map((client) => client.send('PING')))
  expect(pause).not.toHaveBeenCalled()
})

it('a short pipeline waits for no turn, however long its connection was idle', async () => {
  const { open, pause } = await serve({ msPerAnswer: 0 })
  const client = await open()
  const later = realClock.monotonic() + 1000
  replaceInRealClock({ monotonic: () => later })
  await client.pipeline(times(20, 'CLIENT ID'))
  expect(pause).not.toHaveBeenCalled()
})

describe('between two commands of a pipeline', () => {
  const filler = times(10, 'CLIENT ID')

  it.each(['', 'P'])('a message arrives, and is sent before %sUNSUBSCRIBE is confirmed', async (p) => {
    const { open, duringPauseAfter } = await serve()
    const [client, witness, writer] = await Promise.all([open(), open(), open()])
    for (const subscriber of [client, witness]) await subscriber.send(`${p}SUBSCRIBE __keyspace@0__:k`)
    const written = duringPauseAfter('PING', async () => {
      await writer.send('SET k 1')
      await eventually(() => expect(witness.messages).toHaveLength(1))
    })
    client.socket.write(`${'PING\n'.repeat(10)}${p}UNSUBSCRIBE\nGET k\nQUIT\n`)
    await Promise.all([written, once(client.socket, 'close')])
    expect(client.messages.slice(10).map(String)).toEqual([
      expect.stringContaining('message'),
      expect.stringContaining('unsubscribe'),
      '$1',
      '+OK',
    ])
  })

  it('many messages arrive, and UNSUBSCRIBE releases their memory', async () => {
    const { service, open, duringPauseAfter } = await serve()
    const [client, writer] = await Promise.all([open(), open()])
    const retainedBytes = () => service.budget.sessions.queueLevel.size
    await client.send('SUBSCRIBE __keyevent@0__:set')
    const written = duringPauseAfter('PING', async () => {
      await writer.send(['MSET', ...times(100, 'k'.repeat(1000)).flatMap((key, at) => [key + at, '1'])])
      await eventually(() => expect(retainedBytes()).toBeGreaterThan(100_000))
    })
    await Promise.all([written, client.pipeline([...times(10, 'PING'), 'UNSUBSCRIBE'])])
    await eventually(() => expect(retainedBytes()).toBe(0))
  })

  it('a tracked key changes, and is invalidated after the reply with its old value', async () => {
    const { open, duringPauseAfter } = await serve()
    const [client, writer] = await Promise.all([open(), open()])
    await client.pipeline(['HELLO 3', 'SET k old', 'CLIENT TRACKING ON'])
    const written = duringPauseAfter('GET', () => writer.send('SET k new'))
    expect((await client.pipeline(['GET k', ...filler]))[0]).toBe('$old')
    await written
    await eventually(() => expect(client.messages).toEqual([['>', '$invalidate', ['*', '$k']]]))
  })

  it.each(['GET k', 'SET k 2'])('the token is revoked, and %s is refused', async (request) => {
    const { node, open, duringPauseAfter } = await serve()
    const client = await open(`AUTH carts ${secrets.cart}`)
    void duringPauseAfter('SET', () =>
      node.apply({ type: 'revokeToken', name: 'cart', token: hashOf(secrets.admin) }),
    )
    const replies = await client.pipeline(['SET k 1', ...filler, request])
    expect([replies[0], replies.at(-1)]).toEqual(['+OK', expect.stringMatching(/^-(NOAUTH|WRONGPASS)/)])
  })

  it('the client hangs up, and no further command runs', async () => {
    const { open, executed, logger, duringPauseAfter } = await serve()
    const [client, other] = await Promise.all([open(), open()])
    const gone = duringPauseAfter('MULTI', async () => {
      client.socket.resetAndDestroy()
      await eventually(async () =>
        expect(String(await other.send('CLIENT LIST')).match(/\n/g)).toHaveLength(1),
      )
      executed.length = 0
    })
    await client.send('MULTI')
    await Promise.all([client.pipeline([...times(20, 'INCR n'), 'EXEC']), gone])
    expect(await other.send('GET n')).toBe('null$')
    expect(executed).toEqual(['GET'])
    expect(logger.lines.filter(({ level }) => level === 'error')).toEqual([])
  })

  it('the client closes its side, and still gets every reply in order', async () => {
    const { open } = await serve()
    const client = await open()
    const numbers = [...Array(3000).keys()]
    const replies = client.pipeline(numbers.map((number) => `ECHO ${number}`))
    client.socket.end()
    expect(await replies).toEqual(numbers.map((number) => `$${number}`))
  })

  it('the server begins to stop, and answers the rest first', async () => {
    const { server, open, duringPauseAfter } = await serve()
    const client = await open()
    const stopping = duringPauseAfter('CLIENT|ID', () => Promise.race([server.close(), turn()]))
    expect((await client.pipeline([...filler, 'INCR n'])).at(-1)).toBe(':1')
    await Promise.all([stopping, once(client.socket, 'close')])
  })

  it('another client writes, and MULTI stays atomic', async () => {
    const { open, duringPauseAfter } = await serve()
    const [client, other] = await Promise.all([open(), open()])
    await client.send('MULTI')
    const between = duringPauseAfter('INCR', () => other.send('INCRBY n 100'))
    const replies = await client.pipeline([...times(20, 'INCR n'), 'EXEC'])
    expect(await between).toBe(':100')
    expect(replies.at(-1)).toEqual(['*', ...times(20, 0).map((_, at) => `:${101 + at}`)])
  })
})

it('UNSUBSCRIBE costs about the same beside 10,000 channels as beside one', async () => {
  const { open } = await serve({ msPerAnswer: 0 })
  const client = await open()
  const cost = () => leastCpuMs(() => client.pipeline(times(2000, 'UNSUBSCRIBE other')))
  const channels = times(10_000, 0).map((_, at) => `__keyspace@0__:${at}`)
  await client.send(`SUBSCRIBE ${channels[0]}`)
  const besideOne = await cost()
  await client.send(['SUBSCRIBE', ...channels])
  await eventually(() => expect(client.messages).toHaveLength(9999))
  expect(await cost()).toBeLessThan(5 * besideOne)
})

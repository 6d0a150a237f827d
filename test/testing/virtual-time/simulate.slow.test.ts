// Tests how `simulate` changes the globals of the process, and how it reports failures.

import { AsyncLocalStorage } from 'node:async_hooks'
import { pbkdf2, pbkdf2Sync, randomBytes, randomFillSync, randomInt, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { openSync, readFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { devNull } from 'node:os'
import {
  setInterval as every,
  scheduler,
  setTimeout as sleep,
  setImmediate as turn,
} from 'node:timers/promises'
import { promisify } from 'node:util'
import { gzip, gzipSync } from 'node:zlib'
import fastify from 'fastify'
import pino from 'pino'
import { afterAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import {
  type Cluster,
  type SimulateOptions,
  SimulationError,
  simulate,
  startCluster,
} from '../../../src/testing/index.ts'

const single = { nodes: 1 }
const savedSleep = promisify(setTimeout)
const forever = () => new Promise(() => {})
const boom = () => {
  throw new Error('boom')
}

async function failureOf(
  options: SimulateOptions,
  test: (cluster: Cluster) => unknown,
): Promise<SimulationError> {
  const error = await simulate(options, test).catch((error: unknown) => error)
  if (error instanceof SimulationError) return error
  throw new Error('The simulation did not fail', { cause: error })
}

describe('virtual time', () => {
  it('virtual time drives every timer and clock of the process', () =>
    simulate(single, async () => {
      const clocks = () => [
        Date.now(),
        Date.parse(new Date().toISOString()),
        performance.now(),
        Number(process.hrtime.bigint()) / 1e6,
      ]
      clearTimeout(Number(setTimeout(boom, 1)))
      for (const wait of [
        () => new Promise((resolve) => setTimeout(resolve, 1000)),
        () => new Promise((resolve) => setInterval(resolve, 1000)),
        () => sleep(1000),
        () => savedSleep(1000),
        () => scheduler.wait(1000),
        () => every(1000).next(),
        () =>
          expect(sleep(5000, 0, { signal: AbortSignal.timeout(1000) })).rejects.toMatchObject({
            name: 'AbortError',
          }),
      ]) {
        const before = clocks()
        await wait()
        expect(clocks().map((time, index) => Math.round(time - (before[index] ?? 0)))).toEqual([
          1000, 1000, 1000, 1000,
        ])
      }
      const end = Date.now() + 300
      await expect.poll(() => Date.now()).toBeGreaterThan(end)
      const storage = new AsyncLocalStorage()
      expect(
        await storage.run(7, () => new Promise((resolve) => setTimeout(() => resolve(storage.getStore())))),
      ).toBe(7)
    }))

  it("a jump of a year fires an overdue setInterval only once, and does not use up the simulation's timeout", () =>
    simulate({ ...single, timeout: '2s' }, async (cluster) => {
      const tick = vi.fn()
      setInterval(tick, 1000)
      await cluster.jump('365d')
      await cluster.advance('5s')
      expect(tick).toHaveBeenCalledTimes(6)
    }))

  it("a time jump of exactly a key's TTL expires the key, even while the leader restarts", () =>
    simulate({ seeds: 8 }, async (cluster) => {
      const store = cluster.client().store('default')
      for (const ttl of ['1s', '1h', '30d']) {
        await store.set('k', 'v', { ttl })
        setTimeout(cluster.restart, cluster.random() * 50, await cluster.leader())
        await cluster.jump(ttl)
        expect(await store.get('k')).toBeUndefined()
      }
    }))

  it('all randomness comes from the seed, even with two concurrent simulations', async () => {
    const draw = async () =>
      [
        randomUUID(),
        crypto.randomUUID(),
        Math.random(),
        randomInt(2 ** 40),
        randomBytes(8).join(),
        (await promisify(randomBytes)(8)).join(),
        randomFillSync(new Uint32Array(4), 1, 2),
        crypto.getRandomValues(new Uint32Array(2)),
      ].map(String)
    const [first, second] = await Promise.all([1, 2].map(() => simulate({ ...single, seeds: 2 }, draw)))
    expect(first).toEqual(second)
    expect(new Set(first?.flatMap(({ value }) => value)).size).toBe(16)
    expect(first?.[0]?.value[0]).toMatch(/^\w{8}-\w{4}-4\w{3}-[89ab]\w{3}-\w{12}$/)
  })

  it('simulate restores the real timers and clocks after a failure, even for code that kept references to the fakes', async () => {
    const globals = () => [
      setTimeout,
      sleep,
      Date,
      Date.now,
      performance.now,
      Math.random,
      randomBytes,
      fetch,
      process.nextTick,
      process.emit,
    ]
    const before = globals()
    let saved = setTimeout
    await failureOf(single, () => {
      saved = setTimeout
      boom()
    })
    expect(globals()).toEqual(before)
    await new Promise((resolve) => saved(resolve, 1))
  })

  it("a simulation can run Fastify, its logger, synchronous I/O and a mocked fetch, even under the test runner's fake timers", async () => {
    const stream = pino.destination({ dest: openSync(devNull, 'w'), sync: false })
    onTestFinished(() => stream.destroy())
    vi.useFakeTimers().stubGlobal('fetch', async () => new Response('mocked'))
    onTestFinished(() => void vi.useRealTimers().unstubAllGlobals())
    await simulate(single, async (cluster) => {
      const store = cluster.client().store('default')
      const app = fastify({ logger: { stream } }).post('/', async () => {
        pbkdf2Sync(gzipSync(readFileSync(import.meta.filename)), 'salt', 1, 8, 'sha256')
        await store.set('k', await (await fetch('https://payments.invalid')).text())
        return store.getText('k')
      })
      expect((await app.inject({ method: 'POST', url: '/' })).body).toBe('mocked')
    })
  })
})

describe('a failure', async () => {
  const server = createServer((_, response) => response.end()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  afterAll(() => void server.close())
  const { port } = server.address() as AddressInfo

  it.each<[string, () => unknown, RegExp]>([
    ['a file', () => readFile(import.meta.filename), /file operation.*startCluster/],
    [
      'a fetch whose error is caught',
      () => fetch(`http://127.0.0.1:${port}`).catch(() => {}),
      /fetch of.*startCluster/,
    ],
    ['a socket', () => connect(port, '127.0.0.1'), /network connection.*startCluster/],
    ['zlib', () => promisify(gzip)('text'), /zlib.*startCluster/],
    ['crypto', () => promisify(pbkdf2)('a', 'b', 1, 8, 'sha256'), /crypto.*startCluster/],
    ['Web Crypto', () => crypto.subtle.digest('SHA-256', new Uint8Array()), /subtle.digest.*startCluster/],
    ['a test that never ends', forever, /within 2s of virtual time.*startCluster/],
    [
      'a loop without timers',
      async () => {
        for (;;) await turn()
      },
      /within 2s/,
    ],
    [
      'a busy loop',
      () => {
        for (const start = Date.now(); Date.now() === start;);
      },
      /must await a timer/,
    ],
    ['an error in a timer', () => new Promise(() => setTimeout(boom)), /boom/],
    ['an error in a tick', () => process.nextTick(boom), /boom/],
    ['an error in a microtask', () => queueMicrotask(boom), /boom/],
    ['an unhandled rejection', () => void Promise.reject('boom'), /boom/],
    ['a nested simulation', () => simulate(forever), /inside another simulation/],
    ['a real cluster', () => startCluster(), /inside simulate/],
  ])(
    'a simulation fails with an explanation if the test throws or does something unsupported: %s',
    async (_name, test, message) => {
      expect((await failureOf({ ...single, timeout: '2s' }, test)).message).toMatch(message)
    },
  )

  it('the error of a failed simulation includes the seed and the timeline of faults', async () => {
    const error = await failureOf({ ...single, seeds: 3 }, async (cluster) => {
      if (cluster.seed === 2) cluster.loseResponse('client', { for: '6s' })
      await cluster.client().store('default').set('k', 'v')
    })
    expect(error).toMatchObject({ seed: 2, cause: { code: 'outcome-unknown' } })
    expect(error.message).toMatch(
      /0\.000 s {2}lose the responses to the writes of the client for 6 s.*TRIVET_REPLAY=2,/s,
    )
  })

  it('a failed simulation shrinks its random faults to those that cause the failure, and these faults reproduce the failure', async () => {
    const options = { ...single, faults: ['kill'] } as const
    const test = async (cluster: Cluster) => {
      await cluster.advance('30s')
      for (;;) await Promise.all([fetch(`${cluster.endpoints[0]}/livez`), sleep(100)])
    }
    const { only, story, message } = await failureOf({ ...options, timeout: '10s' }, test)
    expect(only).toHaveLength(1)
    expect(message).toMatch(/fetch failed.*Dropped \d+ of/s)
    expect((await failureOf({ ...options, only }, test)).story).toEqual(story)
    vi.stubEnv('TRIVET_REPLAY', /TRIVET_REPLAY=(\S+),/.exec(message)?.[1])
    onTestFinished(() => void vi.unstubAllEnvs())
    expect((await failureOf({ ...options, seed: 99 }, test)).story).toEqual(story)
  })

  it('a failed simulation reports when it is not reproducible', async () => {
    let runs = 0
    const { message } = await failureOf({ ...single, faults: true }, () =>
      sleep(500).then(() => runs++ === 0 && boom()),
    )
    expect(message).toContain('A second run of this seed differed')
  })
})

it('timer functions that code captured before the simulation began still pass their arguments to the callback', async () => {
  const saved = {
    sleep: promisify(setTimeout),
    turn: promisify(setImmediate),
    setTimeout: globalThis.setTimeout.bind(globalThis),
  }
  const [run] = await simulate(single, async () => [
    await saved.sleep(100, 'a'),
    await saved.turn('b'),
    await new Promise((resolve) => saved.setTimeout(resolve, 100, 'c')),
  ])
  expect(run?.value).toEqual(['a', 'b', 'c'])
})

it('setInterval and clearTimeout use virtual time even if code captured these functions before the simulation began', async () => {
  const saved = { setTimeout, clearTimeout, setInterval, clearInterval }
  const [run] = await simulate(single, async () => {
    const start = Date.now()
    const fired: number[] = []
    const record = () => fired.push(Date.now() - start)
    const timer = saved.setTimeout(record, 280)
    const interval = saved.setInterval(record, 100)
    await sleep(250)
    saved.clearTimeout(timer)
    saved.clearInterval(interval)
    await sleep(250)
    return fired
  })
  expect(run?.value).toEqual([100, 200])
})

it('Intl.DateTimeFormat formats the simulated time, not the real time, when it is called without a date', () =>
  simulate(single, async (cluster) => {
    await cluster.jump('400d')
    const format = new Intl.DateTimeFormat('en')
    expect([format.format(), format.formatToParts()]).toEqual([
      format.format(Date.now()),
      format.formatToParts(Date.now()),
    ])
  }))

it('simulate warns if a run ends before any fault was injected', async () => {
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  onTestFinished(() => warn.mockRestore())
  await simulate({ ...single, faults: true }, (cluster) => cluster.advance('200ms'))
  await simulate(single, () => {})
  expect(warn).not.toHaveBeenCalled()
  await simulate({ ...single, faults: true }, () => {})
  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.stringContaining('1 of 1 runs'), 'NoFaultWarning')
})

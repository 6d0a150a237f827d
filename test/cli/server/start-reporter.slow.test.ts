// Tests what a starting node answers and logs, on real sockets and with a clock that the test moves.

import { once } from 'node:events'
import { createServer } from 'node:http'
import { connect } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { probeReadiness } from '../../../src/cli/readiness-probe.ts'
import { isReachable } from '../../../src/cli/server/ports.ts'
import { StartReporter } from '../../../src/cli/server/start-reporter.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { listeningLogger } from '../../support/http-client.ts'
import { freePorts } from '../../support/ports.ts'
import { TestStates } from '../../support/state-fixtures.ts'

async function beginStart({
  canSharePort = process.platform === 'linux',
  isRoutedByReadiness = true,
  loadMs = 0,
} = {}) {
  await using testStates = new TestStates()
  const address = { host: '127.0.0.1', port: await freePorts(1) }
  const logger = listeningLogger()
  const timers = new Map<() => void, number>()
  let [now, bytes] = [loadMs, 0]
  const after = (ms: number, run: () => void) => {
    timers.set(run, now + ms)
    return () => void timers.delete(run)
  }
  const clock = { monotonic: () => now, after }
  const data = await testStates.directory()
  const options = { id: 'n1', address, tls: undefined, data, canSharePort, clock, logger }
  const reporter = new StartReporter({ ...options, isRoutedByReadiness, bytesRead: () => bytes })
  onTestFinished(() => reporter.close())
  await reporter.begin()
  const pass = async (seconds: number, bytesPerSecond = 1e6) => {
    for (let second = 0; second < seconds; second++) {
      now += 1000
      bytes += bytesPerSecond
      for (const [run, at] of timers) if (at <= now && timers.delete(run)) await run()
    }
    if (now >= 10_000) await eventually('the first report', () => logger.lines.length > 0)
  }
  const handOver = () =>
    reporter.handOver(async ({ reusePort }) => {
      const server = createServer((_, response) => response.setHeader('Connection', 'close').end())
      onTestFinished(() => void server.close())
      await once(server.listen({ ...address, reusePort }), 'listening')
      return reusePort
    })
  const url = `http://${address.host}:${address.port}`
  return { reporter, address, url, lines: logger.lines, pass, handOver }
}

async function statusOf(url: string, init?: RequestInit): Promise<number> {
  const response = await fetch(url, init)
  await response.arrayBuffer()
  return response.status
}

it('a quick start opens no port early, shares none, and logs nothing', async () => {
  const { url, lines, pass, handOver } = await beginStart()
  await pass(9)
  expect(await isReachable(url)).toBe(false)
  expect(await handOver()).toBe(false)
  expect(lines).toEqual([])
})

it('outside Kubernetes, the port stays closed for the first minute of the process, while the log reports', async () => {
  const { url, lines, pass } = await beginStart({ isRoutedByReadiness: false, loadMs: 20_000 })
  await pass(39)
  await eventually('three reports', () => lines.length === 3)
  expect(await isReachable(url)).toBe(false)
  await pass(1)
  await eventually('the fourth report', () => lines.length === 4)
  expect(await statusOf(`${url}/livez`)).toBe(200)
})

it('a long start is alive and not ready, says how far it is, and refuses large requests in full', async () => {
  const { url, lines, pass } = await beginStart()
  await pass(10)
  expect(await (await fetch(`${url}/livez`)).json()).toEqual({ status: 'ok' })
  expect(await statusOf(`${url}/livez`, { method: 'HEAD' })).toBe(200)
  expect(await probeReadiness(url, { timeoutMs: 60_000, verifiesCertificate: false })).toMatchObject({
    isReady: false,
    progress: { step: 'opening', bytes: 10e6 },
    findings: [{ summary: lines[0]?.message }],
  })
  expect(lines[0]?.message).toContain('has read 10 MB')
  const body = Buffer.alloc(8 * 1024 * 1024)
  const response = await fetch(`${url}/v1/stores/a/keys/${'%20'.repeat(8000)}`, { method: 'PUT', body })
  expect(await response.json()).toMatchObject({ status: 503, code: 'not-ready', retryable: true })
})

it('stays alive for an hour on a slow disk, and fails only while it has read nothing for five minutes', async () => {
  const { url, pass } = await beginStart()
  const statuses: number[] = []
  for (const [seconds, rate] of [
    [3600, 1],
    [299, 0],
    [1, 0],
    [900, 0],
    [1, 1],
  ] as const) {
    await pass(seconds, rate)
    statuses.push(await statusOf(`${url}/livez`))
  }
  expect(statuses).toEqual([200, 200, 503, 503, 200])
})

it('answers a probe beside idle connections, and closes them', async () => {
  const { url, address, pass } = await beginStart()
  await pass(10)
  const sockets = Array.from({ length: 260 }, () => connect(address).resume())
  const openCount = () => sockets.filter(({ closed }) => !closed).length
  await eventually('the oldest to close', () => openCount() === 256)
  expect(await statusOf(`${url}/livez`)).toBe(200)
  await pass(15)
  await eventually('all to close', () => openCount() === 0)
})

it('answers the connections that wait to be accepted at the hand-over', async () => {
  const { address, pass, handOver } = await beginStart()
  await pass(10)
  const sockets = Array.from({ length: 50 }, () => connect(address))
  const answers = Promise.all(sockets.map((socket) => once(socket, 'data')))
  await new Promise(process.nextTick)
  await handOver()
  for (const socket of sockets) socket.write('GET /livez HTTP/1.1\r\nHost: a\r\n\r\n')
  for (const answer of await answers) expect(String(answer)).toMatch(/^HTTP\/1.1 200/)
})

it('hands over on a system that cannot share a port, and logs until the rows are verified', async () => {
  const { reporter, url, lines, pass, handOver } = await beginStart({ canSharePort: false })
  await pass(10)
  reporter.logWhile(() => lines.length < 3)
  expect(await handOver()).toBe(false)
  await pass(900)
  expect(await statusOf(`${url}/readyz`)).toBe(200)
  expect(lines).toHaveLength(3)
})

it('warns if another process has taken the port, and does not share it', async () => {
  const { address, lines, pass, handOver } = await beginStart()
  await using other = createServer().listen({ ...address, reusePort: process.platform === 'linux' })
  await once(other, 'listening')
  await pass(10)
  expect(lines[0]).toMatchObject({ level: 'warn' })
  await expect(handOver()).rejects.toThrow('EADDRINUSE')
})

// Restarts three nodes behind nginx with the configuration of docs/rest.md, as fast as `/readyz` allows.

import { spawn } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { textOf } from '../../support/manual-blocks.ts'
import { freePorts } from '../../support/ports.ts'
import { startProcessCluster } from '../../support/process-cluster.ts'

it('no read and no write with an idempotency key fails or counts twice in a rolling restart behind nginx', async () => {
  await using cluster = await startProcessCluster({ threads: 2, seconds: 120 })
  const urls = [`http://127.0.0.1:${await freePorts(1)}`, ...cluster.urls]
  const recipe = textOf('docs/rest.md', 'Behind nginx', 'nginx').replace(
    /127\.0\.0\.1:700(\d)/g,
    (_, index) => new URL(urls[index] ?? '').host,
  )
  const file = join(cluster.directory, 'nginx.conf')
  const folders = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
    (kind) => `${kind}_temp_path ${file}.${kind};`,
  )
  await writeFile(
    file,
    `daemon off; master_process off; pid ${file}.pid; error_log ${file}.log; events {}
    http { access_log off; ${folders.join(' ')} ${recipe} }`,
  )
  using _nginx = spawn('nginx', ['-e', 'stderr', '-c', file], { stdio: 'inherit' })
  const untilReady = (url: string | undefined) =>
    eventually(async () => expect((await fetch(`${url}/readyz`)).status).toBe(200), {
      seconds: 120,
      pauseMs: 20,
    })
  await untilReady(urls[0])

  const failures: Record<string, number> = {}
  let requestCount = 0
  async function send(method: string, path: string, body: string | null = null): Promise<string> {
    const key = method === 'GET' ? {} : { 'idempotency-key': crypto.randomUUID() }
    const headers = { authorization: `Bearer ${cluster.token}`, ...key }
    const response = await fetch(`${urls[0]}/v1/stores/default/keys/${path}`, { method, headers, body })
    const kind = `${method} ${response.status} ${response.headers.get('trivet-error') ?? 'from nginx'}`
    requestCount += 1
    if (!response.ok) failures[kind] = (failures[kind] ?? 0) + 1
    return response.text()
  }
  let isRestarting = true
  let rounds = 0
  const clients = Array.from({ length: 8 }, async (_, client) => {
    for (; isRestarting; rounds++) {
      await send('PUT', `cart/${client}`, 'pears')
      await send('GET', `cart/${client}`)
      await send('POST', 'visits/increment')
      // The pause keeps a fast machine below a token's limit on idempotency keys.
      await delay(20)
    }
  })
  try {
    for (const id of [...cluster.ids, ...cluster.ids]) {
      await cluster.stop(id)
      cluster.start(id)
      await untilReady(cluster.url(id))
    }
  } finally {
    isRestarting = false
    await Promise.all(clients)
  }
  process.stdout.write(`${requestCount} requests, failures: ${JSON.stringify(failures)}\n`)
  expect(failures).toEqual({})
  expect(await send('GET', 'cart/0')).toBe('pears')
  expect(await send('GET', 'visits')).toBe(String(rounds))
})

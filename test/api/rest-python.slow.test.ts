// Runs the Python program of docs/rest.md, with a first and a third node that break their responses.

import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { secrets } from '../support/bootstrap.ts'
import { examplesFor } from '../support/manual-blocks.ts'
import { startOpenApiFixture } from './openapi-fixture.ts'

test('the Python program counts once after a lost response, and resumes a watch that ends within an event', async () => {
  const fixture = await startOpenApiFixture({ isEmpty: true })
  onTestFinished(() => fixture.close())
  const lostValues: unknown[] = []
  await using broken = createServer(async ({ method, url: path = '', headers }, response) => {
    if (method !== 'POST') return void response.end('id: 1\nevent: set\ndata: {"key"')
    const key = { 'idempotency-key': String(headers['idempotency-key']) }
    lostValues.push((await fixture.send({ method, path, headers: key })).json['value'])
    response.destroy()
  }).listen(0, '127.0.0.1')
  await once(broken, 'listening')
  for (const { text, prints } of examplesFor(import.meta.filename)) {
    const { port } = broken.address() as AddressInfo
    const program = text.replace(
      /:700\d/g,
      (given) => `:${given === ':7002' ? fixture.api.address.port : port}`,
    )
    const env = { ...process.env, TRIVET_TOKEN: secrets.admin, PYTHONUTF8: '1' }
    const { stdout } = await promisify(execFile)('python3', ['-c', program], { env, timeout: 60_000 })
    expect(stdout).toBe(prints)
  }
  expect(lostValues).toEqual(['1'])
})

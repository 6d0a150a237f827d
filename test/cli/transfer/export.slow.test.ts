// Tests that `trivet export --continue` resumes only a failed export of the same query, at the same revision.

import { readFile, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { afterAll, beforeEach, expect, it, onTestFinished } from 'vitest'
import { rowFramesType } from '../../../src/protocol/row-frames.ts'
import { trivetHere } from '../../support/cli-in-process.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'
import { hashOf } from '../../support/fake-node.ts'
import { freePorts } from '../../support/ports.ts'
import { startRestCluster } from '../../support/rest-cluster.ts'

const secret = 'admin-secret-of-the-tests-0123456789'
const tokens = [{ name: 'admin', hash: hashOf(secret), principal: { type: 'admin' } as const }]
const bootstrapRecord = { tokens, stores: [{ name: 'default' }, { name: 'carts' }] }
const start = (seed: number) => startRestCluster({ seed, nodes: 1, bootstrapRecord, api: { threads: 0 } })
const [cluster, otherCluster] = [await start(1), await start(2)]

/** Sends each listing in JSON, as a node of 0.8.0 does, and ends it in the middle of the line of `e/3`. */
const port = await freePorts(1)
const cutter = createServer(async (request, response) => {
  const headers = {
    authorization: `Bearer ${secret}`,
    accept: request.headers.accept?.replace(rowFramesType, '') ?? '',
  }
  const answer = await fetch(`${cluster.next()}${request.url}`, { headers })
  const text = await answer.text()
  response.setHeader('Trivet-Revision', answer.headers.get('Trivet-Revision') ?? '')
  response.end(request.url?.includes('/keys') ? text.slice(0, text.lastIndexOf('e/3')) : text)
}).listen(port, '127.0.0.1')
const atCutter = { TRIVET_ENDPOINTS: `http://127.0.0.1:${port}` }

afterAll(async () => {
  cutter.close()
  for (const one of [cluster, otherCluster]) await one[Symbol.asyncDispose]()
})

const run = (line: string, env = {}) =>
  trivetHere(line.split(' '), { env: { TRIVET_ENDPOINTS: cluster.next(), TRIVET_TOKEN: secret, ...env } })
const refusal = (text: string) => ({ status: 1, stderr: expect.stringContaining(text) })
const resume = (flags: string, env = {}) => run(`export ${file} --continue ${flags}`, env)
const partialText = () => readFile(`${file}.partial`, 'utf8')

let file: string
let whole: string

beforeEach(async () => {
  file = join(await temporaryDirectory(), 'carts.ndjson')
  await run('store update carts --history 1h')
  for (const key of ['e/1', 'e/2', 'e/3']) await run(`set ${key} ${key} --store carts`)
  whole = (await run('export - --store carts')).stdout
  expect(await run(`export ${file} --store carts`, atCutter)).toMatchObject(refusal('--continue'))
})

it('completes a failed export, also after another failure', async () => {
  expect(await resume('--store carts', atCutter)).toMatchObject(refusal('--continue'))
  expect(await resume('--store carts')).toMatchObject({ status: 0 })
  expect(await readFile(file, 'utf8')).toBe(whole)
})

it('refuses another store, range, token or cluster, and leaves the partial file as it is', async () => {
  const before = await partialText()
  const anotherQuery = refusal('another cluster, token, store or range')
  for (const flags of ['--store default', '--store carts --prefix e/', '--store carts --end e/3'])
    expect(await resume(flags)).toMatchObject(anotherQuery)
  const otherSecret = (await run('token create other --store carts')).stdout
  for (const env of [{ TRIVET_TOKEN: otherSecret }, { TRIVET_ENDPOINTS: otherCluster.next() }])
    expect(await resume('--store carts', env)).toMatchObject(anotherQuery)
  expect(await partialText()).toBe(before)
})

it('refuses the file of an export that still runs', async () => {
  await writeFile(`${file}.partial`, whole.replace(/e\/3.*/s, ''))
  expect(await resume('--store carts')).toMatchObject(refusal('still runs'))
})

it('names the revision to resume at, if the store has changed', async () => {
  await run('move e/3 e/0 --store carts')
  const [, advice] = /add (--at \d+)/.exec((await resume('--store carts')).stderr) ?? []
  expect(await resume(`--store carts ${advice}`)).toMatchObject({ status: 0 })
  expect(await readFile(file, 'utf8')).toBe(whole)
})

it.each([
  ['cut', (body: Buffer) => body.subarray(0, -1), 'is incomplete'],
  ['changed', (body: Buffer) => body.with(-1, 0), 'fails its checksum'],
])('fails if a frame is %s', async (_, damage, message) => {
  const port = await freePorts(1)
  const proxy = createServer(async ({ url, headers: { accept = '', authorization = '' } }, response) => {
    const answer = await fetch(`${cluster.next()}${url}`, { headers: { accept, authorization } })
    response.setHeader('Content-Type', answer.headers.get('Content-Type') ?? '')
    response.end(damage(Buffer.from(await answer.arrayBuffer())))
  }).listen(port, '127.0.0.1')
  onTestFinished(() => void proxy.close())
  const env = { TRIVET_ENDPOINTS: `http://127.0.0.1:${port}` }
  expect(await run('export - --store carts', env)).toMatchObject({ ...refusal(message), stdout: '' })
})

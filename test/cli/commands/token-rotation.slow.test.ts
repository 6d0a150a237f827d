// Tests that `trivet token rotate` loses no secret when responses are lost, or when two commands share a file.

import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { trivetHere } from '../../support/cli-in-process.ts'
import { temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { fakeStore } from '../../support/fake-cluster.ts'
import type { SeenRequest } from '../../support/fault-proxy.ts'

const { api, server } = await fakeStore()
const isRotation = ({ path }: SeenRequest) => path.endsWith('/rotate')
let tokenCount = 0
let name: string
let directory: string
let file: string
let oldSecret: string

beforeEach(async () => {
  name = `own${++tokenCount}`
  directory = await temporaryDirectory()
  file = join(directory, 'token')
  oldSecret = (await api.client.mintToken({ name, admin: true, ttl: '1d' })).secret
  await writeFile(file, oldSecret)
})

const envOf = () => ({ TRIVET_ENDPOINTS: server.url, TRIVET_TOKEN: oldSecret })
const rotate = (...flags: string[]) => trivetHere(['token', 'rotate', name, ...flags], { env: envOf() })
const secretIn = (fileName: string) => readFile(join(directory, fileName), 'utf8')
const works = async (secret: string) =>
  (await fetch(`${api.url}/v1/me`, { headers: { authorization: `Bearer ${secret.trim()}` } })).ok

/** The rotation takes effect, but the command gets no response, and cannot ask either. */
function loseAllResponses(): void {
  const refusal = { type: 'foreign', status: 403 } as const
  server.faults.push({ type: 'cutAfter' }, refusal, refusal)
}

it("saves the new secret of the caller's own token, although the response is lost", async () => {
  server.faults.push({ type: 'cutAfter', on: isRotation })
  const { status, stdout } = await rotate('--secret-file', file, '--json')
  expect([status, JSON.parse(stdout)]).toEqual([0, { name, tokenExpires: expect.stringMatching(/Z$/) }])
  expect([await works(oldSecret), await works(await secretIn('token'))]).toEqual([false, true])
  expect(await readdir(directory)).toEqual(['token'])
})

it('keeps both secrets if the outcome stays unknown, also when the command is repeated', async () => {
  loseAllResponses()
  const { status, stderr } = await rotate('--secret-file', file)
  const [, kept = ''] = (await readdir(directory)).sort()
  expect([status, stderr]).toEqual([5, expect.stringContaining(join(directory, kept))])
  loseAllResponses()
  expect(await rotate('--secret-file', file)).toMatchObject({ status: 5 })
  expect([await secretIn('token'), await works(await secretIn(kept))]).toEqual([oldSecret, true])
})

it('prints the new secret if the outcome stays unknown, and there is no file', async () => {
  loseAllResponses()
  const { status, stdout } = await rotate()
  expect([status, await works(stdout)]).toEqual([5, true])
})

it('saves the secret before it sends it, and meanwhile refuses a second rotation into that file', async () => {
  const { promise: until, resolve } = Promise.withResolvers<void>()
  server.faults.push({ type: 'stalled', until, on: isRotation })
  const first = trivet(['token', 'rotate', name, '--secret-file', file, '--timeout', '5m'], { env: envOf() })
  await eventually(() => expect(server.faults).toEqual([]), { seconds: 30 })
  const draft = await secretIn('token.rotating')
  expect(await rotate('--secret-file', file)).toMatchObject({
    status: 1,
    stderr: expect.stringContaining('another rotation is running'),
  })
  resolve()
  expect(await first).toMatchObject({ status: 0 })
  expect([await secretIn('token'), await works(draft)]).toEqual([draft, true])
})

it('changes nothing if the file cannot be written, or the cluster refuses', async () => {
  expect(await rotate('--secret-file', join(directory, 'none/token'))).toMatchObject({
    status: 1,
    stdout: '',
  })
  server.faults.push({ type: 'refuse', status: 403, code: 'access-denied' })
  expect(await rotate('--secret-file', file)).toMatchObject({ status: 1, stdout: '' })
  expect([await works(await secretIn('token')), await readdir(directory)]).toEqual([true, ['token']])
})

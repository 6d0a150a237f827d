// The SDK takes the objects of Temporal wherever it takes a duration or a time.

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { toMilliseconds } from '../../../src/sdk/support/duration.ts'
import { createControls } from '../../../src/testing/controls.ts'
import { fakeStore } from '../../support/fake-cluster.ts'
import { temporalDuration, temporalInstant } from '../../support/temporal.ts'

const { api, client, store, server } = await fakeStore()
const hour = temporalDuration('PT1H')
const hourMs = 3_600_000

it.each([
  ['P1W1DT1H1M1.001S', 8 * 24 * hourMs + hourMs + 61_001],
  ['PT1.0004S', 1000],
  ['PT1.0006S', 1001],
])('the duration %s has %d ms', (text, ms) => {
  expect(toMilliseconds(temporalDuration(text), 'ttl')).toBe(ms)
})

it.each([
  ['P1M', 'ttl must have no months or years'],
  ['P1Y', 'ttl must have no months or years'],
  ['-PT1H', 'ttl must be at least 1 ms'],
  ['PT0S', 'ttl must be at least 1 ms'],
])('the duration %s is refused as a TTL', async (text, message) => {
  await expect(store.set('k', '', { ttl: temporalDuration(text) })).rejects.toThrow(message)
})

it('a key expires after a duration, or at an instant', async () => {
  const expires = Date.now() + hourMs
  await store.set('duration', '', { ttl: hour })
  await store.set('instant', '', { expires: temporalInstant(expires) })
  expect(Number((await store.getEntry('duration'))?.expires) / hourMs).toBeCloseTo(expires / hourMs, 1)
  expect((await store.getEntry('instant'))?.expires).toEqual(new Date(expires))
})

it('clients, leases, locks and reads take durations', async () => {
  await using own = connect({ endpoints: [api.url], token: 'secret', timeout: hour, maxStale: hour })
  const ownStore = own.store('default')
  await using lease = await own.lease(hour)
  await ownStore.update('k', () => 'v', { lease, timeout: hour })
  expect(await ownStore.getText('k', { maxStale: temporalDuration('PT0S') })).toBe('v')
  await using _ = await ownStore.lock('report', { ttl: hour, wait: hour })
  await expect(ownStore.lock('report', { wait: temporalDuration('PT0S') })).rejects.toMatchObject({
    code: 'condition-failed',
  })
})

it('a store, its history and the audit log take durations and instants', async () => {
  await client.createStore({ name: 'past', history: hour })
  const past = client.store('past')
  await past.set('k', 'v')
  expect(await past.getText('k', { at: temporalDuration('PT0S') })).toBe('v')
  await expect(past.get('k', { at: temporalDuration('-PT1H') })).rejects.toThrow('at counts back from now')
  server.seen.length = 0
  await past.get('k', { at: temporalInstant(0) }).catch(() => {})
  for (const since of [hour, temporalInstant(0)]) await client.audit({ since })
  expect(server.seen.map(({ path }) => decodeURIComponent(path).split('?')[1])).toEqual([
    'at=1970-01-01T00:00:00.000Z',
    'since=1h',
    'since=1970-01-01T00:00:00.000Z',
  ])
})

it('a shared secret expires at an instant', async () => {
  let callCount = 0
  await using own = connect({
    endpoints: [api.url],
    token: () => {
      callCount += 1
      return { secret: 'secret', shared: true, expires: temporalInstant(hourMs), time: temporalInstant(0) }
    },
  })
  for (const key of ['a', 'b']) await own.store('default').get(key)
  expect(callCount).toBe(1)
})

it('the controls of a test cluster send durations to its thread as numbers', async () => {
  const calls: unknown[] = []
  const record = async (_: string, args: readonly unknown[]) => calls.push(structuredClone(args))
  const controls = createControls(record, record)
  controls.loseResponse('n1', { for: hour })
  await controls.advance(hour)
  expect(calls).toEqual([['n1', { for: hourMs }], [hourMs]])
})

it('the SDK works where Temporal is missing', async () => {
  const script = `
    delete globalThis.Temporal
    const { op } = await import('${new URL('../../../src/sdk/index.ts', import.meta.url)}')
    console.log(op.touch('a', 'k', { ttl: 1000 }).ttl, op.touch('a', 'k', { expires: new Date(1) }).expires)`
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', script])
  expect(stdout).toBe('1s 1970-01-01T00:00:00.001Z\n')
})

// A service that keeps running while its cluster is lost, bootstrapped again and restored.

import { once } from 'node:events'
import { it } from 'vitest'
import { connect } from '../../src/sdk/index.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { type RunningCluster, startCluster } from '../../src/testing/index.ts'

const token = { name: 'api', stores: ['default'], secret: 'the-secret-of-the-service-0123456789' }

function request(
  { endpoints, token }: RunningCluster,
  path: string,
  init: RequestInit = {},
): Promise<Response> {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/octet-stream' }
  return fetch(endpoints[0] + path, { ...init, headers })
}

it.concurrent.for([
  { newCluster: 'knows', tokens: [token], code: 'condition-failed' },
  { newCluster: 'does not know', tokens: [], code: 'unauthenticated' },
])(
  'register() and campaign() write nothing to an empty cluster that awaits a restore: the cluster $newCluster the token',
  { timeout: 90_000 },
  async ({ tokens, code }, { expect }) => {
    await using lost = await startCluster({ nodes: 1, tokens: [token] })
    await using empty = await startCluster({ nodes: 1, tokens, seed: 2 })
    const orders = lost.client().store('default')
    await Promise.all(Array.from({ length: 20 }, (_, id) => orders.set(`orders/${id}`, 'pear')))
    const body = await (await request(lost, '/v1/backup')).arrayBuffer()

    let current = lost
    await using client = connect({
      endpoints: lost.endpoints,
      token: token.secret,
      fetch: (url, init) => fetch(url.replace(lost.endpoints[0] ?? '', current.endpoints[0] ?? ''), init),
    })
    const store = client.store('default')
    const registrationErrors: unknown[] = []
    const campaignErrors: unknown[] = []
    const terms: number[] = []
    const registration = await store.register('services/a', 'here', {
      ttl: '3s',
      onError: (error) => registrationErrors.push(error),
    })
    const campaign = store
      .elect('job')
      .campaign(
        ({ token, signal }) => {
          terms.push(token)
          return once(signal, 'abort')
        },
        {
          ttl: '3s',
          onError: (error) => campaignErrors.push(error),
        },
      )
      .catch((error: unknown) => error)
    await eventually(() => expect(terms).not.toEqual([]))

    current = empty
    const waiting = code === 'condition-failed' ? { code, field: 'revision' } : { code }
    await eventually(() => expect(campaignErrors.slice(1).at(-1)).toMatchObject(waiting))
    await eventually(() => expect(registrationErrors).toMatchObject([waiting]))
    const before = terms.length
    expect((await request(empty, '/v1/restore', { method: 'POST', body })).status).toBe(200)
    await eventually(async () => expect(await store.getText('services/a')).toBe('here'))
    await eventually(() => expect(terms[before]).toBeGreaterThan(terms[0] ?? 0))
    expect(registration.signal.aborted).toBe(false)
    await client.close()
    expect(await campaign).toMatchObject({ code: 'invalid-store' })
  },
)

it.concurrent.for(['during the outage', 'when the empty cluster is up'])(
  'a lock() that begins %s waits for the restore, and gets a larger fencing token',
  { timeout: 90_000 },
  async (moment, { expect }) => {
    await using lost = await startCluster({ nodes: 1, tokens: [token] })
    await using empty = await startCluster({ nodes: 1, tokens: [token], seed: 2 })
    let current: RunningCluster | undefined = lost
    const urls: string[] = []
    await using client = connect({
      endpoints: lost.endpoints,
      token: token.secret,
      timeout: '2s',
      fetch: async (url, init) => {
        urls.push(url)
        if (current === undefined) throw new TypeError('fetch failed')
        return fetch(url.replace(lost.endpoints[0] ?? '', current.endpoints[0] ?? ''), init)
      },
    })
    const store = client.store('default')
    for (let id = 0; id < 10; id++) await store.set(`orders/${id}`, 'pear')
    const body = await (await request(lost, '/v1/backup')).arrayBuffer()
    const earlier = await store.lock('job')
    await earlier.release()

    current = moment === 'during the outage' ? undefined : empty
    urls.length = 0
    let isGranted = false
    const acquisition = store.lock('job').finally(() => {
      isGranted = true
    })
    await eventually('the first attempt', () => urls.length > 0)
    current = empty
    await eventually('a wait or a grant', () => isGranted || urls.some((url) => url.includes('minRevision')))
    expect(isGranted).toBe(false)

    // Further callers write nothing, because enough of them would carry the revision past the remembered one.
    const emptyStore = empty.client().store('default')
    const before = await emptyStore.count()
    await expect(store.lock('other', { wait: 0 })).rejects.toMatchObject({ retryable: true })
    expect(await emptyStore.count()).toEqual({ ...before, count: 0 })

    expect((await request(empty, '/v1/restore', { method: 'POST', body })).status).toBe(200)
    expect((await acquisition).token).toBeGreaterThan(earlier.token)
  },
)

it('a restore of keys that is refused after its first page has the outcome partial', async ({ expect }) => {
  await using cluster = await startCluster({ nodes: 1, tokens: [token] })
  const store = cluster.client('api', { token: token.secret }).store('default')
  const entries = Array.from({ length: 1001 }, (_, id) => [`orders/${id}`, 'pear'] as const)
  await store.setMany(entries, { atomic: false })
  const backup = await (await request(cluster, '/v1/backup')).blob()
  await store.deleteRange({ all: true })
  const restore = store.restore(backup, {
    onProgress: (keys) => keys.length > 0 && cluster.client().revokeToken(token.name),
  })
  await expect(restore).rejects.toMatchObject({ code: 'unauthenticated', outcome: 'partial' })
})

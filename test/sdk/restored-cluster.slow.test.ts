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

// Tests that a key with a TTL expires on time, on each of three nodes and for every kind of request.

import { expect, it } from 'vitest'
import { supports } from '../../../src/store/model/features.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { hashOf } from '../../support/fake-node.ts'
import { type Answered, ask } from '../../support/http-client.ts'
import { startRestCluster } from '../../support/rest-cluster.ts'

const secret = 'admin-secret-of-the-tests-0123456789'
const bootstrapRecord = {
  stores: [{ name: 'default' }],
  tokens: [{ name: 'admin', hash: hashOf(secret), principal: { type: 'admin' } }],
  valueBytes: 4096,
} as const

const keys = '/v1/stores/default/keys'
const batch = (operation: object) =>
  JSON.stringify({ operations: [{ store: 'default', key: 'k', ...operation }] })

it('hides a key from reads, lists, counts, conditions and batches as soon as it expires (rule 23)', async () => {
  await using servers = await startRestCluster({ seed: 8, bootstrapRecord })
  const { cluster } = servers
  const as = (method: string, path: string, body?: string, headers = {}): Promise<Answered> => {
    const type = { 'content-type': 'application/json' }
    return ask(servers.next(), method, path, { token: secret, headers: { ...type, ...headers }, body })
  }
  const machines = () => cluster.ids.map((id) => cluster.node(id).internals?.machine)
  // Waits until every node uses a command version with exact expiry.
  await eventually(
    () =>
      expect(machines().every((machine) => supports(machine?.commandVersion ?? 0, 'exactExpiry'))).toBe(true),
    { seconds: 10 },
  )
  const leader = cluster.node(await cluster.leader())

  const probes: readonly (readonly [string, () => Promise<unknown>, unknown])[] = [
    ['a read', async () => (await as('GET', `${keys}/k`)).status, 404],
    ['a list', async () => (await as('GET', keys)).json['keys'], []],
    [
      'a stream',
      async () => (await as('GET', keys, undefined, { accept: 'application/x-ndjson' })).text.includes('"k"'),
      false,
    ],
    ['a count', async () => (await as('GET', '/v1/stores/default')).json['keys'], 0],
    [
      'a condition',
      async () => (await as('DELETE', `${keys}/k`, undefined, { 'if-match': '*' })).status,
      412,
    ],
    ['an increment', async () => (await as('POST', `${keys}/k/increment`, '{}')).json['value'], '1'],
    [
      'a batch',
      async () => (await as('POST', '/v1/batch', batch({ op: 'exists' }))).json['results'],
      [{ status: 200, exists: false }],
    ],
  ]
  for (const [name, probe, answer] of probes) {
    await as('PUT', `${keys}/k?ttl=50ms`, '5')
    const item = await leader.state.get('default', Buffer.from('k'))
    const expires = item?.expires ?? 0
    await eventually(() => expect(leader.internals?.replica.logTime()).toBeGreaterThanOrEqual(expires), {
      pauseMs: 1,
    })
    expect(await probe(), name).toEqual(answer)
    await as('DELETE', `${keys}/k`)
  }
}, 30_000)

// Tests REST's responses when the disk is full. The node uses a real disk, but the test fakes its free space.

import { mkdtemp, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pino } from 'pino'
import { expect, test } from 'vitest'
import { createApi } from '../../src/api/server.ts'
import { Libp2pTransport } from '../../src/node/libp2p/libp2p.ts'
import { loadPeerKey } from '../../src/node/libp2p/peer-key.ts'
import { Node } from '../../src/node/node.ts'
import { realClock } from '../../src/runtime/clock.ts'
import { createService } from '../../src/service/service.ts'
import { openLevel } from '../../src/store/apply/open.ts'
import { realDisk } from '../../src/store/disk/real-disk.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { bootstrapRecord, secrets } from '../support/bootstrap.ts'
import { ask, listeningLogger } from '../support/http-client.ts'
import { singleNodeSettings } from '../support/node-settings.ts'

const MiB = 1024 * 1024

test('while the disk is full a set gets 507 and a delete succeeds, and sets work again once space is free', async () => {
  const data = await mkdtemp(join(tmpdir(), 'trivet-full-'))
  const key = await loadPeerKey(data)
  let free = 200 * MiB
  const node = await Node.start(singleNodeSettings(key.peer, { cluster: 'full', ...bootstrapRecord }), {
    data,
    disk: realDisk,
    openLevel,
    transport: new Libp2pTransport({
      key,
      listen: '/ip4/127.0.0.1/tcp/0',
      hello: { clusterId: undefined, id: 'n1', incarnation: 0 },
    }),
    environment: {
      random: Math.random,
      eventLoopBusyMs: () => performance.eventLoopUtilization().active,
    },
    clock: {
      ...realClock,
      every: (ms, run) => {
        const timer = setInterval(run, ms)
        return () => clearInterval(timer)
      },
    },
    freeBytes: async () => free,
    reserveBytes: MiB,
    logger: pino({ level: 'silent' }),
    onFatal: (error) => {
      throw error
    },
  })
  const limits = { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes }
  const api = await createApi({ service: createService({ node, limits }), logger: listeningLogger() })
  try {
    await api.listen({ host: '127.0.0.1', port: 0 })
    await eventually('the node to be ready', () => node.notReadyReasons().length === 0)
    const as = (method: string, path: string, body?: string) =>
      ask(api.address.url, method, path, {
        token: secrets.admin,
        ...(body === undefined ? {} : { body, headers: { 'content-type': 'text/plain' } }),
      })
    const path = '/v1/stores/default/keys/k'
    await eventually('the refusal', async () => (await as('PUT', path, 'v')).status === 507)
    const refused = await as('PUT', path, 'v')
    expect(refused.headers).toMatchObject({ 'trivet-error': 'storage-full', 'retry-after': '5' })
    expect(refused.json).toEqual({
      type: 'urn:trivet:storage-full',
      title: 'No space is left',
      status: 507,
      detail:
        'No quorum of voters has enough disk space: n1 has 200 MiB free, less than 256 MiB. Deletes are still accepted.',
      code: 'storage-full',
      retryable: true,
      field: 'free space',
      limit: 256 * MiB,
      actual: 200 * MiB,
    })
    expect((await as('DELETE', path)).status).toBe(200)
    const cluster = await as('GET', '/v1/cluster')
    expect(cluster.json['members']).toMatchObject([
      { healthy: false, alarms: [expect.stringContaining('200 MiB')] },
    ])
    await expect(stat(join(data, 'reserve'))).rejects.toThrow('ENOENT')

    free = 400 * MiB
    await eventually('a set to be taken', async () => (await as('PUT', path, 'v')).status === 201)
    await eventually('the reserve', async () =>
      stat(join(data, 'reserve')).then(
        ({ size }) => size === MiB,
        () => false,
      ),
    )
  } finally {
    await api.close()
    await node.stop()
    await rm(data, { recursive: true })
  }
})

// Moves the data directory of a running node away, on the real disk.

import { mkdtemp, rename, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { Node } from '../../../src/embedded/index.ts'
import { loadPeerKey } from '../../../src/node/libp2p/peer-key.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { freePorts } from '../../support/ports.ts'

it('a node whose data directory is gone stops leading and refuses writes (rule 1)', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'trivet-gone-'))
  onTestFinished(() => rm(directory, { recursive: true }))
  const config = join(directory, 'cluster.yml')
  const data = join(directory, 'n1')
  const { peer } = await loadPeerKey(data)
  const port = await freePorts(2)
  await writeFile(
    config,
    `
cluster: gone
nodes:
  n1: { http: "http://127.0.0.1:${port}", p2p: /ip4/127.0.0.1/tcp/${port + 1}, peer: ${peer}, data: ./n1 }
stores:
  default: {}
tokens:
  - { name: admin, admin: true, secret: "\${ADMIN_TOKEN}" }
`,
  )
  const environment = { ADMIN_TOKEN: 'a'.repeat(40) }
  await using node = await Node.start({ config, node: 'n1', environment, timeout: '30s' })
  await node.ready()
  const store = await node.open('default', { as: 'admin' })
  await store.set('early', 'v')
  expect(node.cluster().leader).toBe('n1')

  await rename(data, `${data}.moved`)
  await eventually('the node to stop leading', () => node.cluster().leader !== 'n1')
  await expect(store.set('late', 'v')).rejects.toMatchObject({ code: 'not-ready' })
})

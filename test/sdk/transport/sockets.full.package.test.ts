// Runs the SDK on real sockets under each major version of Node, because each has its own HTTP client.

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { build } from 'rolldown'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { installNode, run } from '../../delivery/package/sdk-user.ts'
import { startProcessCluster } from '../../support/process-cluster.ts'
import { runHttp2Application } from './http2-front-end.ts'

/** 24.18.1 stands for the versions whose HTTP client can crash a slow reader. */
const versions = ['22.18.0', '24.18.1', '24.24.0', process.versions.node]

const cwd = await mkdtemp(join(tmpdir(), 'trivet-sockets-'))
afterAll(() => rm(cwd, { recursive: true, force: true }))
const cluster = await startProcessCluster({ nodes: 1, threads: 2, seconds: 120 })
afterAll(() => cluster[Symbol.asyncDispose]())

beforeAll(async () => {
  const input = join(import.meta.dirname, 'sockets-application.ts')
  await build({ input, platform: 'node', output: { file: join(cwd, 'application.mjs') } })
  await using client = connect({ endpoints: cluster.urls, token: cluster.token, timeout: '1m' })
  await client
    .store('default')
    .setMany(Array.from({ length: 900 }, (_, n) => [`row/${1000 + n}`, 'v'.repeat(300)] as const))
})

describe.each(versions)('under Node %s', (version) => {
  let node = process.execPath
  beforeAll(async () => {
    if (version !== process.versions.node) node = join(await installNode(version, join(cwd, version)), 'node')
  }, 900_000)

  it.each(['dispatcher', 'fetch'])(
    'calls and slow readers survive a proxy that closes connections: by %s',
    async (transport) => {
      expect(await run(node, ['application.mjs', cluster.url('n1'), cluster.token, transport], { cwd })).toBe(
        'done',
      )
    },
  )

  if (version.startsWith('26.'))
    it('a wrapped fetch leaves a silent HTTP/2 connection, and keeps a slow or shared one', async () => {
      const outcomes = await runHttp2Application(node, { url: cluster.url('n1'), token: cluster.token })
      expect(Object.entries(outcomes).filter(([, outcome]) => outcome !== 'passed')).toEqual([])
    })
})

// NATS KV with its defaults, except that it syncs every write. Only its Go client can load it, because it has no HTTP API for keys.

import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { freePorts } from '../../test/support/ports.ts'
import type { ClusterLayout, Engine } from './engine.ts'
import { buildGo } from './go.ts'
import { exchange } from './http.ts'
import { output } from './processes.ts'

/** From `sendAppendEntryLocked` and `processAppendEntry` in the server's raft.go, and `SyncOnFlush` in its stream.go. */
export const natsGuarantees =
  'It acknowledges a put when the leader and one follower have synced their Raft logs; the stream is synced later. ' +
  'Any replica answers a get from its own state, so a get may be stale without a bound.'

/** Undefined without Go. */
export async function builtNats(): Promise<Engine<ClusterLayout> | undefined> {
  const programs = await buildGo('nats', 'github.com/nats-io/nats-server/v2')
  if (programs === undefined) return undefined
  const [, version] = /v(\d\S+)/.exec(await output({ command: programs.server, args: ['--version'] })) ?? []
  return {
    name: 'NATS',
    goClient: programs.client,
    version: `${version}, with three replicas on files and sync_interval: always`,
    layOut: (directory, count) => layOut(programs.server, directory, count),
  }
}

async function layOut(command: string, directory: string, count: number): Promise<ClusterLayout> {
  const base = await freePorts(count * 3)
  const members = Array.from({ length: count }, (_, at) => ({
    id: `n${at + 1}`,
    config: join(directory, `n${at + 1}.json`),
    listen: `127.0.0.1:${base + at}`,
    peer: `127.0.0.1:${base + count + at}`,
    http: `127.0.0.1:${base + 2 * count + at}`,
  }))
  const routes = members.map(({ peer }) => `nats://${peer}`)
  for (const { id, config, listen, peer, http } of members) {
    const jetstream = { store_dir: join(directory, id), sync_interval: 'always' }
    const cluster = { name: 'bench', listen: peer, routes }
    await writeFile(config, JSON.stringify({ server_name: id, listen, http, jetstream, cluster }))
  }
  const get = (url: string, path: string) =>
    exchange(url, { method: 'GET', path, headers: {} }, { timeoutMs: 1000 })
  return {
    nodes: members.map(({ id, config, http }) => ({
      id,
      url: `http://${http}`,
      start: { command, args: ['--config', config] },
    })),
    isReady: async (url) => (await get(url, '/healthz')).status === 200,
    // The bucket has a leader of its own, for which the client waits.
    leader: async (url) => JSON.parse((await get(url, '/jsz')).body).meta_cluster?.leader,
    client: () => ({ type: 'nats', endpoints: members.map(({ listen }) => `nats://${listen}`) }),
  }
}

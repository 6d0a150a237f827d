// What the tests of upgrades write to a cluster, and how they compare its replicas.

import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { assert, expect } from 'vitest'
import type { Client, Store } from '../../src/sdk/index.ts'
import { commandVersion } from '../../src/store/model/features.ts'
import { type Digest, digestOf } from '../../src/store/rows/rows.ts'
import { decodeValue, encodeValue, maxValueBytes, valueName } from '../../src/testing/chaos/clients/values.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { clientOf, dumpOf, type ProcessCluster, yieldToStarts } from '../support/process-cluster.ts'
import { type Acknowledged, lost } from '../system/integration/load.ts'
import { Rollout, seconds } from '../system/integration/rollout.ts'
import { metaOf } from './packed-directory.ts'

/** Value sizes around the threshold for value files, and up to 1 MiB. */
const largeSizes = [0, 2047, 2048, 70_000, maxValueBytes]

/** The `cluster.yml` settings, limited to the keys that every released version understands. */
export const settings = { http: undefined, stores: { default: {}, large: {} } }

/**
 * Throttles the background clients, to leave most of the CPU to the upgrade's steps, which make one call at a
 * time.
 */
export async function pace(cluster: ProcessCluster): Promise<void> {
  await Promise.all([yieldToStarts(cluster), delay(40)])
}

/** Large values that are written through one version and read through the other. */
export class LargeValues {
  /** The name of the value that each key must have. */
  readonly #expected = new Map<string, string>()
  #round = 0

  /** Writes new permanent values, and overwrites, renews and deletes values of earlier rounds. */
  async write(client: Client): Promise<void> {
    const store = client.store('large')
    const round = this.#round++
    for (const [at, bytes] of largeSizes.entries()) {
      // Each key gets every size in turn, so that its value moves between LevelDB and value files.
      await this.#set(store, `rotating/${(at + round) % largeSizes.length}`, bytes)
    }
    await this.#set(store, `kept/${round}`, round % 5 === 0 ? maxValueBytes : 5000)
    await store.touch(`kept/${round >> 1}`, { ttl: '1h' })
    expect(await store.deleteRange({ prefix: 'deleted/' })).toMatchObject({ deleted: round === 0 ? 0 : 1 })
    await this.#set(store, 'deleted/next', 70_000)
    await store.set(`expiring/${round}`, encodeValue(valueName('expiring', 70_000)), { ttl: '200ms' })
  }

  /** Checks every byte of every value on every node. */
  async check(cluster: ProcessCluster): Promise<void> {
    for (const id of cluster.ids) {
      await using client = clientOf(cluster, { endpoints: [cluster.url(id)], timeout: 20_000 })
      await this.checkThrough(client, id)
    }
  }

  async checkThrough(client: Client, where: string): Promise<void> {
    const found = new Map<string, string>()
    for await (const { key, value } of client.store('large').entries()) {
      if (!key.startsWith('expiring/')) found.set(key, decodeValue(value))
    }
    expect(found, where).toEqual(this.#expected)
  }

  async #set(store: Store, key: string, bytes: number): Promise<void> {
    const name = valueName(`${key}.${this.#round}`, bytes)
    await store.set(key, encodeValue(name))
    this.#expected.set(key, name)
  }
}

/**
 * Returns each node's state digest at the same log index, which comes after all earlier writes. The clients
 * must be idle. The digests come from the nodes' disks, because a status has one only every 1,024 entries.
 */
export async function digests(cluster: ProcessCluster, client: Client): Promise<readonly string[]> {
  const { revision } = await client.store('default').set('on', '')
  const writtenDigestOf = async (id: string) => {
    const { data } = cluster.node(id)
    const states = (await readdir(data)).filter((name) => /^state-\d+$/.test(name))
    expect(states, id).toHaveLength(1)
    const meta = (await metaOf(join(data, ...states))) ?? assert.fail(`${id} has no state`)
    expect(meta.revision, id).toBeGreaterThanOrEqual(revision)
    expect(meta.unfinished, id).toBeUndefined()
    return digestOf(meta)
  }
  let written: readonly Digest[] = []
  const readAtOneIndex = async () => {
    written = await Promise.all(cluster.ids.map(writtenDigestOf))
    expect(new Set(written.map(({ index }) => index)).size).toBe(1)
  }
  await eventually(readAtOneIndex, { seconds, pauseMs: 300 })
  return written.map(({ digest }) => digest)
}

/** Checks that an idle cluster reaches the newest command version, and that all its replicas have these writes. */
export async function expectUpgraded(
  cluster: ProcessCluster,
  acknowledged: readonly Acknowledged[],
): Promise<void> {
  await using client = clientOf(cluster, { timeout: 20_000 })
  const isFinished = async () => (await client.cluster()).upgrade?.commandVersion === commandVersion
  await eventually('the newest command version', isFinished, seconds)
  expect(new Set(await digests(cluster, client)).size).toBe(1)
  for (const id of cluster.ids) expect(lost(acknowledged, await dumpOf(cluster, id)), id).toEqual([])
  await new Rollout(cluster, {}).expectNoOtherRepair()
}

// The bulk programs: the other ways to write many keys than the plain `setMany` of `bulk-load`.
// docs/internals/benchmarks.md describes them.

import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Redis } from 'ioredis'
import type { Node } from '../../src/embedded/index.ts'
import type { Exchange } from '../systems/engine.ts'
import { output } from '../systems/processes.ts'
import { each, putMany } from './all.ts'
import { groupsOf, type Pair, type Program, pairs, type TrivetClient, thousands } from './program.ts'

/** The ways into one node of Trivet besides the SDK. */
export type NodeClient = TrivetClient & {
  /** The system's name in the tables, which for a release is its version. */
  readonly system: string
  /** Sends a request with the client's token, and returns the body of its response. */
  readonly send: (request: Exchange) => Promise<string>
  /** Posts JSON to the node, and returns the JSON of its response. */
  readonly call: (path: string, body: object) => Promise<Record<string, unknown>>
  readonly redis: () => Promise<Redis>
  /** The `trivet` command of the node's own version, with the environment that leads it to the node. */
  readonly command: { readonly main: string; readonly environment: Readonly<Record<string, string>> }
  /** A directory that lasts as long as the cluster. */
  readonly directory: string
  /** The same ways with another token. */
  readonly as: (token: {
    readonly name: string
    readonly secret: string
  }) => Promise<NodeClient & AsyncDisposable>
  /** The node of `store`, if it runs in this process. The other ways then lead to a follower. */
  readonly embedded?: Node
}

export type BulkProgram = Program<NodeClient>

/** The input is made once, so that no run pays for it. */
const size = 6000
const sizes = { local: size, near: size, far: size, counted: size }
const items = pairs('work/', size)

const withTtl: BulkProgram = {
  name: 'with-ttl',
  sizes,
  after: () => items,
  trivet: ({ leader }) =>
    Promise.all(thousands(items).map((group) => leader.store.setMany(group, { ttl: '1h' }))),
  etcd: async ({ leader: { etcd } }) => {
    const { ID: lease } = await etcd.leaseClient.leaseGrant({ TTL: 3600 })
    await Promise.all(thousands(items).map((group) => putMany(etcd, group, lease)))
  },
}

const underQuota: BulkProgram = {
  name: 'under-quota',
  sizes,
  after: () => items,
  prepareTrivet: async ({ leader: { client } }) => {
    await client.updateStore('default', { maxKeys: 10 ** 9, maxBytes: 2 ** 40 })
    return () => client.updateStore('default', { maxKeys: null, maxBytes: null })
  },
  trivet: ({ leader }) => Promise.all(thousands(items).map((group) => leader.store.setMany(group))),
}

const scatteredItems = items.map(([key, value]): Pair => [`work/${hash('md5', key)}`, value])

const scattered: BulkProgram = {
  name: 'scattered',
  sizes,
  after: () => scatteredItems,
  trivet: ({ leader }) => each(groupsOf(scatteredItems, 125), 6, (group) => leader.store.setMany(group)),
  etcd: ({ leader }) => each(groupsOf(scatteredItems, 125), 6, (group) => putMany(leader.etcd, group)),
}

const renewedItems = items.map(([key, value]): Pair => [key, Buffer.from(value).reverse()])

const overwrite: BulkProgram = {
  name: 'overwrite',
  sizes,
  before: () => items,
  after: () => renewedItems,
  trivet: ({ leader }) => Promise.all(thousands(renewedItems).map((group) => leader.store.setMany(group))),
  etcd: ({ leader }) => Promise.all(thousands(renewedItems).map((group) => putMany(leader.etcd, group))),
}

/** Fewer than `size`, because etcd takes a request for each. */
const documents = items
  .slice(0, size / 2)
  .map(([key, value], id) => [key, { id, text: value.toString('base64', 0, 132) }] as const)
const storedDocuments = documents.map(([key, value]): Pair => [key, Buffer.from(JSON.stringify(value))])

const concurrentJson: BulkProgram = {
  name: 'concurrent-json',
  sizes: { local: size / 2, near: size / 2, far: size / 2, counted: size / 2 },
  after: () => storedDocuments,
  trivet: ({ leader }) => each(documents, 500, ([key, value]) => leader.store.setJson(key, value)),
  etcd: ({ leader }) =>
    each(documents, 500, ([key, value]) => leader.etcd.put(key).value(JSON.stringify(value)).exec()),
}

const restTransaction: BulkProgram = {
  name: 'rest-transaction',
  sizes,
  after: () => items,
  trivet: ({ leader }) =>
    each(thousands(items), 6, (group) =>
      leader.call('/v1/transactions', {
        // biome-ignore lint/suspicious/noThenProperty: the REST API names the field.
        then: group.map(([key, value]) => ({
          op: 'set',
          store: 'default',
          key,
          value: value.toString('base64'),
        })),
      }),
    ),
  etcd: ({ leader }) =>
    each(thousands(items), 6, (group) =>
      leader.call('/v3/kv/txn', {
        success: group.map(([key, value]) => ({
          request_put: { key: btoa(key), value: value.toString('base64') },
        })),
      }),
    ),
}

export const redisMset: BulkProgram = {
  name: 'redis-mset',
  sizes,
  after: () => items,
  trivet: async ({ leader }) => {
    const redis = await leader.redis()
    await Promise.all(groupsOf(items, 500).map((group) => redis.mset(group.flat())))
  },
  prepareTrivet: async ({ leader }) => {
    await leader.redis()
    return undefined
  },
  etcd: ({ leader }) => Promise.all(groupsOf(items, 500).map((group) => putMany(leader.etcd, group))),
}

const keyGroups = thousands(items).map((group) => group.map(([key]) => key))

const deleteMany: BulkProgram = {
  name: 'delete-many',
  sizes,
  before: () => items,
  after: () => [],
  trivet: ({ leader }) =>
    each(keyGroups, 6, async (keys) => {
      assert.equal((await leader.store.deleteMany(keys)).deleted, keys.length)
    }),
  etcd: ({ leader }) =>
    each(keyGroups, 6, (keys) =>
      leader.etcd.kv.txn({
        success: keys.map((key) => ({ request_delete_range: { key: Buffer.from(key) } })),
      }),
    ),
}

/** More than `size`, because the time includes the start of the command. */
const importedItems = pairs('work/', 2 * size)
const importedFile = ({ directory }: NodeClient): string => join(directory, 'import.ndjson')

const importFile: BulkProgram = {
  name: 'import',
  sizes: { local: 2 * size, near: 2 * size, far: 2 * size, counted: 2 * size },
  after: () => importedItems,
  prepareTrivet: async ({ leader }) => {
    const lines = importedItems.map(([key, value]) =>
      JSON.stringify({ key, value: value.toString('base64') }),
    )
    await writeFile(importedFile(leader), `${lines.join('\n')}\n`)
    return undefined
  },
  trivet: ({ leader }) => {
    const { main, environment } = leader.command
    const args = [main, 'import', '--format', 'ndjson', importedFile(leader)]
    return output({ command: process.execPath, args, environment })
  },
}

export const bulkPrograms: readonly BulkProgram[] = [
  withTtl,
  underQuota,
  scattered,
  overwrite,
  concurrentJson,
  restTransaction,
  redisMset,
  deleteMany,
  importFile,
]

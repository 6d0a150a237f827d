// Reads the local data of each node, and compares the nodes with each other.

import { setTimeout as delay } from 'node:timers/promises'
import { storePath } from '../clients/keys.ts'
import { decodeValue } from '../clients/values.ts'
import { smallRequestTimeoutMs } from '../cluster/local-nodes.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'

type StoredValue = { readonly revision: number; readonly value: string }

/** The keys and values of one node, with the revision of its state. */
export type ReplicaContents = {
  readonly node: string
  readonly revision: number
  readonly keys: ReadonlyMap<string, StoredValue>
  /** The digest of the node's whole state after the log entry `index`, if the node reports one. */
  readonly digest: { readonly index: number; readonly digest: string } | undefined
}

/**
 * Reads the data of all nodes. Repeats that until they have the same revision, or `seconds` have passed.
 * Clients must not write in the meantime.
 */
export async function fetchAllReplicaContents(
  cluster: ProcessCluster,
  seconds: number,
): Promise<readonly ReplicaContents[]> {
  const deadline = performance.now() + seconds * 1000
  for (;;) {
    const replicas = await Promise.all(cluster.ids.map((id) => fetchReplicaContents(cluster, id)))
    // The revisions can differ briefly, because a write with an unknown outcome may still be applied.
    const hasConverged = new Set(replicas.map(({ revision }) => revision)).size === 1
    if (hasConverged || performance.now() > deadline) return replicas
    await delay(100)
  }
}

type KeyListPage = {
  readonly keys: readonly { readonly key: string; readonly revision: number }[]
  readonly cursor?: string
  readonly revision: number
}

async function fetchReplicaContents(cluster: ProcessCluster, node: string): Promise<ReplicaContents> {
  const listedKeys: KeyListPage['keys'][number][] = []
  let revision = 0
  let cursor: string | undefined
  do {
    const cursorParameter: string = cursor === undefined ? '' : `&cursor=${encodeURIComponent(cursor)}`
    const response = await cluster.fetch(
      node,
      `${storePath}/keys?consistency=stale&limit=1000${cursorParameter}`,
      {
        ms: smallRequestTimeoutMs,
      },
    )
    if (!response.ok) throw new Error(`${node} lists no keys: ${response.status} ${await response.text()}`)
    const page = (await response.json()) as KeyListPage
    listedKeys.push(...page.keys)
    revision = page.revision
    cursor = page.cursor
  } while (cursor !== undefined)
  const keys = new Map<string, StoredValue>()
  const remainingKeys = listedKeys.values()
  const valueFetchers = Array.from({ length: 8 }, async () => {
    for (const { key, revision: listedRevision } of remainingKeys)
      keys.set(key, await fetchStoredValue(cluster, node, key, listedRevision))
  })
  await Promise.all(valueFetchers)
  const ownStatus = (await cluster.tryFetchClusterStatus(node))?.members.find((member) => member.self)
  return { node, revision, keys, digest: ownStatus?.digest }
}

async function fetchStoredValue(
  cluster: ProcessCluster,
  node: string,
  key: string,
  listedRevision: number,
): Promise<StoredValue> {
  const response = await cluster.fetch(node, `${storePath}/keys/${key}?consistency=stale`, {
    ms: smallRequestTimeoutMs,
  })
  const bytes = await response.bytes()
  const revision = Number(response.headers.get('etag')?.replaceAll('"', ''))
  if (response.status === 404) return { revision: listedRevision, value: '(listed, but not there)' }
  if (!response.ok) throw new Error(`${node} answers ${response.status} to a read of ${key}`)
  if (revision !== listedRevision) return { revision, value: `(listed at revision ${listedRevision})` }
  try {
    return { revision, value: decodeValue(bytes) }
  } catch (error) {
    return { revision, value: `(${String(error)})` }
  }
}

/** Describes each difference between the replicas. Returns nothing if they are equal. */
export function describeReplicaDifferences(replicas: readonly ReplicaContents[]): readonly string[] {
  const [firstReplica, ...otherReplicas] = replicas
  if (firstReplica === undefined) return []
  const differences: string[] = []
  for (const otherReplica of otherReplicas) {
    if (otherReplica.revision !== firstReplica.revision) {
      differences.push(
        `${firstReplica.node} is at revision ${firstReplica.revision}, ${otherReplica.node} at ${otherReplica.revision}`,
      )
    }
    const firstDigest = firstReplica.digest
    const otherDigest = otherReplica.digest
    if (
      firstDigest !== undefined &&
      firstDigest.index === otherDigest?.index &&
      firstDigest.digest !== otherDigest.digest
    ) {
      const messagePrefix = `the digest of the state at entry ${firstDigest.index}`
      differences.push(
        `${messagePrefix} is ${firstDigest.digest} at ${firstReplica.node}, ${otherDigest.digest} at ${otherReplica.node}`,
      )
    }
    for (const key of new Set([...firstReplica.keys.keys(), ...otherReplica.keys.keys()])) {
      const [firstValueText, otherValueText] = [firstReplica.keys.get(key), otherReplica.keys.get(key)].map(
        describeStored,
      )
      if (firstValueText !== otherValueText)
        differences.push(
          `${key} is ${firstValueText} at ${firstReplica.node}, ${otherValueText} at ${otherReplica.node}`,
        )
    }
  }
  return differences
}

function describeStored(stored: StoredValue | undefined): string {
  return stored === undefined ? 'absent' : `${JSON.stringify(stored.value)} of revision ${stored.revision}`
}

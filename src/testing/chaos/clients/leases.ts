// Chaos clients that attach keys to leases, in a store whose quota allows only a few keys.

import { TrivetError } from '../../../protocol/errors.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'
import { type ClientLoops, type LoopIteration, sleepUnlessAborted } from './client-loops.ts'
import { leasedStore } from './keys.ts'

const keysPerLease = 3

export function startLeaseClients(cluster: ProcessCluster, loops: ClientLoops): void {
  for (const clientNumber of [1, 2, 3])
    loops.add(`lease-${clientNumber}`, 500, (iteration) => useLease(cluster, iteration))
}

/**
 * Writes keys under a lease, and then revokes the lease. Rejects if the keys vanish before the lease's signal
 * aborts, outlive the revocation, do not vanish together, or exceed the quota.
 */
async function useLease(cluster: ProcessCluster, { random, signal }: LoopIteration): Promise<void> {
  await using client = cluster.connect(random)
  const store = client.store(leasedStore.name)
  await using lease = await client.lease(random.pick([500, 2000]), { signal })
  const countOwnKeys = async (): Promise<number> => {
    const keys: string[] = []
    for await (const key of store.getKeys({ signal })) keys.push(key)
    const keysByLease = Map.groupBy(keys, (key) => key.split('/')[0])
    if (keys.length > leasedStore.maxKeys)
      throw new Error(`a store has ${keys.length} keys, beyond its quota`)
    for (const [id, { length }] of keysByLease)
      if (length !== keysPerLease) throw new Error(`a listing has ${length} keys of the lease ${id}`)
    return keysByLease.get(lease.id)?.length ?? 0
  }
  const value = new Uint8Array(random.pick([10, 5000]))
  const entries = Array.from({ length: keysPerLease }, (_, index) => ({
    key: `${lease.id}/${index}`,
    value,
    lease,
  }))
  try {
    await store.setMany(entries, { signal })
  } catch (error) {
    const code = error instanceof TrivetError ? error.code : undefined
    if (code !== 'quota-exceeded' && !(code === 'no-such-lease' && lease.signal.aborted)) throw error
    if ((await countOwnKeys()) > 0) throw new Error(`a write took effect despite ${code}`)
    return
  }
  await sleepUnlessAborted(2500 * random.next(), signal)
  if ((await countOwnKeys()) === 0 && !lease.signal.aborted)
    throw new Error(`the keys of the lease ${lease.id} vanished before its signal`)
  if ((await lease.revoke()) && (await countOwnKeys()) > 0)
    throw new Error(`the keys of the lease ${lease.id} outlasted its revocation`)
}

// Service discovery: each instance registers under a lease, and a watch keeps the list of live instances.
// While `npm start` runs: npx node examples/discovery.ts

import type { Client, Lease, Store } from '../src/sdk/index.ts'
import { connectHere } from './connection.ts'

const prefix = 'examples/services/api/'

/** The key lasts while this process runs and reaches the cluster. When `signal` of the lease aborts, register again. */
async function register(client: Client, name: string, address: string): Promise<Lease> {
  const lease = await client.lease('30s')
  await client.store('default').set(prefix + name, address, { lease })
  return lease
}

/** Yields the addresses of the live instances whenever they change. */
async function* discover(store: Store): AsyncGenerator<readonly string[], void> {
  const addresses = new Map<string, string>()
  for await (const event of store.watch({ prefix, snapshot: true })) {
    if (event.type === 'set') addresses.set(event.key, new TextDecoder().decode(event.value))
    else if (event.type === 'delete' || event.type === 'expire') addresses.delete(event.key)
    else if (event.type === 'reset') addresses.clear()
    else continue
    yield [...addresses.values()]
  }
}

await using client = await connectHere()
const instances = discover(client.store('default'))
const printNext = async () => console.log(`instances: ${(await instances.next()).value?.join(' ')}`)

await using first = await register(client, 'a', '10.0.0.1:8080')
await printNext()
await using _second = await register(client, 'b', '10.0.0.2:8080')
await printNext()
// After a crash the same happens by itself, within 30 seconds.
await first.revoke()
await printNext()
await instances.return()

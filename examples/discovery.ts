// Service discovery: each instance registers under a lease, and a watch keeps the list of live instances.
// While `npm start` runs: npx node examples/discovery.ts

import type { Store } from '../src/sdk/index.ts'
import { connectHere } from './connection.ts'

const prefix = 'examples/services/api/'

/** Yields the addresses of the live instances whenever they change. */
async function* discover(store: Store): AsyncGenerator<readonly string[], void> {
  const addresses = new Map<string, string>()
  for await (const event of await store.watch({ prefix, snapshot: true })) {
    if (event.type === 'set') addresses.set(event.key, event.text())
    else if (event.type === 'delete' || event.type === 'expire') addresses.delete(event.key)
    else if (event.type === 'reset') addresses.clear()
    else continue
    yield [...addresses.values()]
  }
}

await using client = await connectHere()
const store = client.store('default')
const instances = discover(store)
const printNext = async () => console.log(`instances: ${(await instances.next()).value?.join(' ')}`)

// The key lasts while this process runs and reaches the cluster, and returns after an outage.
await using first = await store.register(`${prefix}a`, '10.0.0.1:8080', { ttl: '30s' })
await printNext()
await using _second = await store.register(`${prefix}b`, '10.0.0.2:8080', { ttl: '30s' })
await printNext()
// After a crash the same happens by itself, within 30 seconds.
await first.close()
await printNext()
await instances.return()

// A billing service of which one instance leads. It gives each order the next invoice number, without a gap or a duplicate.
//
// While `npm start` runs, start two:  npx node examples/billing.ts
// Order something:                    npx trivet set orders/1 '{"customer":"ann","cents":1200}'
// Then stop or freeze the leader, and order again.

import { Readable } from 'node:stream'
import { z } from 'zod'
import type { Lock, TypedWatchEvent } from '../src/sdk/index.ts'
import { connectHere } from './connection.ts'

const Order = z.object({ customer: z.string(), cents: z.number().int() })

await using client = await connectHere()
const store = client.store('default')
const orders = store.typed(Order, { prefix: 'orders/' })
const invoices = store.typed(Order.extend({ order: z.string() }), { prefix: 'invoices/' })
const ledger = store.typed(z.object({ invoices: z.number() }), { prefix: 'ledger/' })

/** With the fence, an instance that was frozen and has lost the lead writes nothing. */
async function bill(id: string, lock: Lock): Promise<void> {
  const number = await client.transact(
    async (tx) => {
      const order = await tx.get(orders, id)
      if (order === undefined) return undefined
      const totals = await tx.get(ledger, 'totals')
      const next = (totals?.invoices ?? 0) + 1
      tx.set(ledger, 'totals', { ...totals, invoices: next })
      tx.set(invoices, String(next), { ...order, order: id })
      tx.increment(store, 'revenue', order.cents)
      tx.delete(orders, id)
      return next
    },
    { fence: lock },
  )
  if (number !== undefined) console.log(`order ${id} has invoice ${number}`)
}

/** Bills the orders that wait, and then each new one, until the lead ends. */
function lead(lock: Lock): Promise<void> {
  console.log('leading')
  const events = orders.watch({ snapshot: true, signal: lock.signal, onInvalid: report })
  return Readable.from(events).forEach(async (event: TypedWatchEvent<unknown>) => {
    if (event.type === 'set') await bill(event.key, lock)
  })
}

function report(error: unknown): void {
  console.error(String(error))
}

const stopping = new AbortController()
process.once('SIGINT', () => stopping.abort())
await store
  .elect('billing')
  .campaign(lead, { ttl: '10s', signal: stopping.signal, onError: report })
  .catch((error: unknown) => {
    if (!stopping.signal.aborted) throw error
  })

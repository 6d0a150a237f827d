// The page of one user. All of the user's tabs show the same cart, and none loses a click of another.

import { z } from 'zod'
import { connect } from '../../src/sdk/index.ts'
import { signIn } from './sign-in.ts'

const client = connect({
  endpoints: JSON.parse(element('#endpoints').textContent),
  login: { rule: 'carts', jwt: await signIn() },
})
const { grants } = await client.me()
const prefix = grants[0]?.prefix
const store = client.store('default')
const Items = z.record(z.string(), z.int().positive())
const carts = store.typed(Items, { prefix: `${prefix}cart/` })
const orders = store.typed(Items, { prefix: `${prefix}orders/` })

async function add(item: string): Promise<void> {
  await carts.update('open', (cart = {}) => ({ ...cart, [item]: (cart[item] ?? 0) + 1 }), { ttl: '7d' })
}

/** Two tabs that buy at once make one order, because the second finds the cart gone. */
async function buy(): Promise<void> {
  await client.transact(async (tx) => {
    const cart = await tx.getEntry(carts, 'open')
    if (cart === undefined) throw new Error('The cart is empty')
    tx.set(orders, String(cart.revision).padStart(16, '0'), cart.value)
    tx.delete(carts, 'open')
  })
}

async function showOrders(from?: string): Promise<void> {
  const { entries, cursor } = await orders.list({ reverse: true, limit: 3, cursor: from })
  const rows = entries.map(({ value }) =>
    Object.assign(document.createElement('li'), { textContent: describe(value) }),
  )
  element('#orders').replaceChildren(...rows)
  element('#older').hidden = cursor === undefined
  element('#older').onclick = reporting(() => showOrders(cursor))
}

async function follow(): Promise<void> {
  await showOrders()
  element('#cart').textContent = 'empty'
  for await (const event of await store.watch({ key: `${prefix}cart/open`, snapshot: true })) {
    if (event.type === 'progress') continue
    element('#cart').textContent = event.type === 'set' ? describe(Items.parse(event.json())) : 'empty'
    if (event.type !== 'set') await showOrders()
  }
}

function describe(items: z.infer<typeof Items>): string {
  return Object.entries(items)
    .map(([item, count]) => `${count} ${item}`)
    .sort()
    .join(', ')
}

function element(selector: string): HTMLElement {
  const found = document.querySelector<HTMLElement>(selector)
  if (found === null) throw new Error(`The page has no ${selector}`)
  return found
}

function reporting(action: () => Promise<void>): () => void {
  return () => {
    element('#error').textContent = ''
    action().catch((error: unknown) => {
      element('#error').textContent = String(error)
    })
  }
}

for (const item of ['apple', 'pear']) element(`[data-item=${item}]`).onclick = reporting(() => add(item))
element('#buy').onclick = reporting(buy)
reporting(follow)()

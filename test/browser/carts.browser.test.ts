// The carts of examples/carts: its server as a process, and its page in Chromium with a token for each user.

import { spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { join } from 'node:path'
import { chromium, type Page } from 'playwright-core'
import { expect, it, onTestFinished } from 'vitest'
import type { Session } from '../../examples/carts/session.ts'
import { connect } from '../../src/sdk/index.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { freePorts } from '../support/ports.ts'
import { startServedCluster } from '../support/served-cluster.ts'

const executablePath = process.env['TRIVET_CHROMIUM'] ?? '/usr/bin/chromium'
const token = 'the-secret-of-the-admin-0123456789'

function shows(page: Page, selector: string, texts: readonly string[]) {
  return eventually(async () => expect(await page.locator(selector).allTextContents()).toEqual(texts))
}

/** In one task of the page, so that the calls overlap. */
function click(page: Page, selector: string, times = 1) {
  return page.locator(selector).evaluate((button: { click(): void }, count) => {
    for (let done = 0; done < count; done++) button.click()
  }, times)
}

it('counts the clicks of all tabs, sells a cart once, pages through orders, and keeps users apart', async () => {
  const port = await freePorts(1)
  const origin = `http://127.0.0.1:${port}`
  const hash = createHash('sha256').update(token).digest('base64url')
  await using nodes = await startServedCluster({
    seed: 12,
    api: { origins: [origin] },
    founding: {
      valueBytes: 1024 * 1024,
      stores: [{ name: 'default' }],
      tokens: [{ name: 'admin', hash, principal: { type: 'admin' } }],
    },
  })
  const endpoints = nodes.apis.map(({ address }) => address.url)
  const env = { ...process.env, PORT: String(port), TRIVET_ENDPOINTS: endpoints.join(), TRIVET_TOKEN: token }
  const program = join(import.meta.dirname, '../../examples/carts/server.ts')
  const server = spawn(process.execPath, [program], { env, stdio: ['ignore', 'pipe', 'inherit'] })
  onTestFinished(() => void server.kill('SIGKILL'))
  await once(server.stdout, 'data')
  await using browser = await chromium.launch({ executablePath, args: ['--no-sandbox'] })
  const context = await browser.newContext()
  const open = async (user: string) => {
    const page = await context.newPage()
    await page.goto(`${origin}/?user=${user}`)
    await shows(page, '#cart', ['empty'])
    return page
  }
  const [ann, annToo, anna] = [await open('ann'), await open('ann'), await open('anna')]

  await Promise.all([ann, annToo].map((tab) => click(tab, '[data-item=pear]', 5)))
  await click(anna, '[data-item=apple]')
  for (const tab of [ann, annToo]) await shows(tab, '#cart', ['10 pear'])
  await shows(anna, '#cart', ['1 apple'])

  await click(ann, '#buy', 2)
  await shows(ann, '#error', ['Error: The cart is empty'])
  await shows(annToo, 'li', ['10 pear'])
  for (const count of [1, 2, 3]) {
    await click(ann, '[data-item=apple]', count)
    await shows(ann, '#cart', [`${count} apple`])
    await click(ann, '#buy')
    await shows(ann, 'li:first-child', [`${count} apple`])
  }
  await shows(ann, 'li', ['3 apple', '2 apple', '1 apple'])
  await click(ann, '#older')
  await shows(ann, 'li', ['10 pear'])
  await shows(anna, 'li', [])

  const { secret } = (await (await fetch(`${origin}/session?user=ann`, { method: 'POST' })).json()) as Session
  await using client = connect({ endpoints, token: secret, timeout: '30s' })
  await expect(client.store('default').get('examples/carts/anna/cart/open')).rejects.toMatchObject({
    code: 'access-denied',
  })
}, 120_000)

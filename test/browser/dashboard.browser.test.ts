// The dashboard in a real browser against real nodes. Each step continues where the previous one has ended.

import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { createServer, request as httpRequest } from 'node:http'
import type { AddressInfo } from 'node:net'
import axe from 'axe-core'
import { type Browser, chromium, type Page } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { connect } from '../../src/sdk/index.ts'
import { ask } from '../api/client.ts'
import { type ServedCluster, startServedCluster } from '../support/served-cluster.ts'

/** The path of Debian's package. */
const executablePath = process.env['TRIVET_CHROMIUM'] ?? '/usr/bin/chromium'

const token = 'the-secret-of-the-admin-0123456789'

const founding = {
  valueBytes: 1024 * 1024,
  stores: [{ name: 'default' }],
  tokens: [
    {
      name: 'admin',
      hash: createHash('sha256').update(token).digest('base64url'),
      principal: { type: 'admin' },
    },
  ],
} as const

const size = { width: 1280, height: 900 }

let nodes: ServedCluster
let browser: Browser
let page: Page
/** The node whose page is open. It is not the leader. */
let origin = ''
/** The requests of the pages with the nodes that these came from, and the messages on the browser's console. */
const asked: { readonly url: string; readonly from: string }[] = []
const complaints: string[] = []

beforeAll(async () => {
  await import('../../scripts/build-dashboard.ts')
  nodes = await startServedCluster({ seed: 12, founding })
  const leader = await nodes.cluster.leader()
  const follower = nodes.cluster.ids.findIndex((id) => id !== leader)
  origin = nodes.apis[follower]?.address.url ?? ''
  browser = await chromium.launch({ executablePath, args: ['--no-sandbox'] })
  page = await open(token)
}, 60_000)

afterAll(async () => {
  await browser.close()
  await nodes[Symbol.asyncDispose]()
})

/** Opens the page in a browser profile of its own, so that it shares no login with other pages. */
async function open(secret: string, at = origin): Promise<Page> {
  const context = await browser.newContext({ viewport: size, permissions: ['clipboard-read'] })
  context.setDefaultTimeout(15_000)
  context.on('request', (request) => asked.push({ url: request.url(), from: at }))
  context.on('console', (message) => complaints.push(`${message.text()} ${message.location().url}`))
  context.on('weberror', (error) => complaints.push(error.error().message))
  const opened = await context.newPage()
  await opened.goto(`${at}/ui#token=${secret}`)
  return opened
}

/** Replaces the text in the editor, as pasting does. */
async function paste(text: string, into = page): Promise<void> {
  await into.locator('.code.edited textarea').press('ControlOrMeta+a')
  await into.keyboard.insertText(text)
}

function dialogButton(name: string, of = page) {
  return of.getByRole('dialog').getByRole('button', { name, exact: true })
}

/** Fails on the serious and critical faults that axe-core finds in light and dark. */
async function checkAccessibility(checked = page): Promise<void> {
  if (!(await checked.evaluate(() => 'axe' in globalThis))) await checked.evaluate(axe.source)
  for (const colorScheme of ['dark', 'light'] as const) {
    await checked.emulateMedia({ colorScheme })
    const { violations } = await checked.evaluate(
      (options) => (Reflect.get(globalThis, 'axe') as typeof axe).run(options),
      // The schemes differ only in colours.
      {
        preload: false,
        resultTypes: ['violations'],
        ...(colorScheme === 'dark' && { runOnly: ['color-contrast', 'link-in-text-block'] }),
      } satisfies axe.RunOptions,
    )
    const faults = violations
      .filter(({ impact }) => impact === 'serious' || impact === 'critical')
      .flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`))
    expect.soft(faults, `${checked.url()} in ${colorScheme}`).toEqual([])
  }
}

async function client() {
  return connect({ endpoints: nodes.apis.map(({ address }) => address.url), token, timeout: '15s' })
}

/** Starts a node with an empty disk. Returns its new peer id, which `digit` distinguishes. */
async function build(id: string, digit: number): Promise<string> {
  const peer = `12D3KooW${String(digit).repeat(44)}`
  await nodes.cluster.build(id, peer)
  await nodes.cluster.start(id)
  return peer
}

/** Fills in the form for a new node. */
async function enter(id: string, peer: string): Promise<void> {
  const { http, p2p } = nodes.cluster.address(id)
  await page.getByLabel('Address for clients').fill(http)
  await page.getByLabel('Address for peers').fill(p2p)
  await page.getByLabel('Peer id', { exact: true }).fill(peer)
}

/** The label or text of the element with the focus. */
function focused(): Promise<string | null> {
  return page.locator(':focus').evaluate((element) => (element.closest('label') ?? element).textContent)
}

/** The parts of the page that are wider than their place: the user would have to scroll sideways. */
function cutParts(): Promise<string[]> {
  return page
    .locator('main, .scroller, .secret code, pre.hex')
    .evaluateAll((parts) =>
      parts
        .filter((part) => part.scrollWidth > part.clientWidth)
        .map((part) => part.className || part.tagName),
    )
}

describe('the dashboard', () => {
  it('logs in by its link, and leaves no token in the address', async () => {
    await page.getByRole('heading', { name: 'Healthy' }).waitFor()
    expect(await page.getByRole('row').count()).toBe(4)
    expect(page.url()).not.toContain(token)
  })

  it('begins with the name, the health and the size, without a chart or the editor', async () => {
    await page.getByText('in 1 store').waitFor()
    expect(await page.getByRole('banner').textContent()).toMatch(/Trivet.*Healthy/)
    expect(await page.locator('canvas').count()).toBe(0)
    expect(asked.filter(({ url }) => url.endsWith('ace.js'))).toEqual([])
  })

  it('creates a key, and finds it in the tree', async () => {
    await page.getByRole('link', { name: 'Keys' }).click()
    await page.getByRole('button', { name: 'New key' }).click()
    await page.getByLabel('Key', { exact: true }).fill('cart/7')
    await paste('{"items":3,"total":12345678901234567890}')
    const lifetime = page.getByLabel('TTL')
    await lifetime.fill('5 minutes')
    await page.getByRole('button', { name: 'Create' }).click()
    expect(await lifetime.evaluate((field) => field.matches(':focus:invalid'))).toBe(true)
    await lifetime.fill('5m')
    await page.getByRole('button', { name: 'Create' }).click()
    await page.getByRole('heading', { name: 'cart/7' }).waitFor()
    await page.getByRole('treeitem', { name: /cart\// }).waitFor()
    // Every digit of it, though JavaScript does not count that far.
    await page.getByText('"total": 12345678901234567890').waitFor()
  })

  it('does not save an edit over an unseen change, and shows both', async () => {
    await using other = await client()
    await page.getByRole('button', { name: 'Edit' }).click()
    await paste('{"items":4}')
    await other.store('default').setJson('cart/7', { items: 5 })
    await page.getByRole('button', { name: 'Save' }).click()
    const conflict = page.getByRole('alert')
    await conflict.getByRole('heading', { name: 'The key was changed while you edited it' }).waitFor()
    expect(await conflict.locator('ins').allTextContents()).toEqual([
      expect.stringContaining('5'),
      expect.stringContaining('4'),
    ])
    expect(await other.store('default').getJson('cart/7')).toEqual({ items: 5 })
    await conflict.getByRole('button', { name: /^Replace revision/ }).click()
    await expect.poll(() => other.store('default').getJson('cart/7')).toEqual({ items: 4 })
  })

  it('shows live changes with highlighted differences, and renders markup as text', async () => {
    await using other = await client()
    await page.getByRole('link', { name: 'Watch' }).click()
    await page.getByText('No changes yet').waitFor()
    // The first change shows that the watch has begun.
    await expect
      .poll(async () => {
        await other.store('default').set('mark', '<img src=x onerror=alert(1)>')
        return page.getByRole('link', { name: 'mark' }).count()
      })
      .toBeGreaterThan(0)
    await other.store('default').setJson('cart/7', { items: 9 })
    const change = page.getByRole('listitem').filter({ hasText: 'cart/7' }).first()
    await expect.poll(() => change.locator('del').allTextContents()).toEqual(['4'])
    expect(await change.locator('ins').allTextContents()).toEqual(['9'])
    expect(await change.textContent()).toContain('by admin')
    expect(await page.locator('main img').count()).toBe(0)
  })

  it('opens the folders of a key that a link leads to', async () => {
    await page.getByRole('link', { name: 'cart/7' }).first().click()
    await page.getByRole('treeitem', { name: /^7/, selected: true }).waitFor()
  })

  it('says when a search has found more keys than it shows', async () => {
    await using other = await client()
    const keys = Array.from({ length: 2100 }, (_, at) => [`many/${at}`, ''] as const)
    for (const half of [keys.slice(0, 1000), keys.slice(1000, 2000), keys.slice(2000)]) {
      await other.store('default').setMany(half)
    }
    await page.getByLabel('Search keys').fill('many/')
    await page.getByText('The first 2,000 keys.').waitFor()
    await page.getByLabel('Search keys').fill('many/2099')
    await page.getByText(/^1 key$/).waitFor()
  })

  it('searches by a pattern with *', async () => {
    await page.getByLabel('Search keys').fill('m*/20*7')
    await page.getByText(/^11 keys$/).waitFor()
    await checkAccessibility()
  })

  it('shows a prefix as a table with pages and a filter, which follows changes and fetches no large value', async () => {
    await using other = await client()
    const store = other.store('default')
    await page.goto(`${origin}/ui#/keys/default/many%2F/`)
    await page.getByText('1–50').waitFor()
    await page.getByRole('button', { name: 'Next' }).click()
    await page.getByRole('rowheader').first().getByText('1042', { exact: true }).waitFor()
    await page.getByLabel('Filter by the start of the name').fill('209')
    await expect.poll(() => page.getByRole('rowheader').count()).toBe(11)
    await store.setMany([
      ['many/2090', '<img src=x>'],
      ['many/2091', new Uint8Array(8)],
      ['many/2092', 'x'.repeat(8 * 1024)],
      ['many/2093', 'x'.repeat(8 * 1024 + 1)],
    ])
    await page.getByRole('row', { name: '2090 <img src=x>' }).waitFor()
    await page.getByRole('row', { name: '2091 binary' }).waitFor()
    await page.getByRole('row', { name: /^2092 x{300}… / }).waitFor()
    await page.getByRole('row', { name: '2093 large' }).waitFor()
    expect(await page.locator('main img').count()).toBe(0)
    await checkAccessibility()
    // A stream for each tab would use up the browser's six connections.
    expect(asked.filter(({ url }) => url.includes('/watch') && url.includes('many'))).toEqual([])
  })

  it('counts the keys of a prefix before it deletes them, and then updates the count of the store', async () => {
    await page.getByLabel('Search keys').fill('')
    await page.reload()
    await page.getByRole('treeitem', { name: 'default 2,102' }).waitFor()
    await page.getByRole('treeitem', { name: 'many/ 2,100' }).click()
    await page.getByText(/^2,100 keys with this prefix/).waitFor()
    await page.getByRole('button', { name: 'Delete all' }).click()
    await page.getByRole('dialog').getByRole('textbox').fill('many/')
    await page.getByRole('button', { name: 'Delete 2,100 keys' }).click()
    await page.getByRole('treeitem', { name: 'default 2', exact: true }).waitFor()
  })

  it('saves only the edited bytes, and keeps a lifetime that was renewed meanwhile', async () => {
    await using other = await client()
    const store = other.store('default')
    await store.set('a  b', '1\r\n2\n3\r4', { contentType: 'application/x-ndjson', ttl: '1h' })
    await page.goto(`${origin}/ui#/keys/default/a%20%20b`)
    await page.getByRole('heading', { name: '"a␣␣b"' }).waitFor()
    await page.getByRole('button', { name: 'Edit' }).click()
    await page.locator('.code.edited textarea').press('Control+End')
    await page.keyboard.type('5')
    const touched = await store.touch('a  b', { ttl: '1d' })
    await page.getByRole('button', { name: 'Save' }).click()
    await expect.poll(() => store.getText('a  b')).toBe('1\r\n2\n3\r45')
    expect((await store.getEntry('a  b'))?.expires).toEqual(touched?.expires)
  })

  it('shows a new key in the tree by itself, and colours, numbers and copies its value', async () => {
    await using other = await client()
    await other.store('default').set('flag', '{"on":true}')
    await page.getByRole('treeitem', { name: /^flag/ }).click()
    await page.locator('.ace_boolean').getByText('true').waitFor()
    expect(await page.locator('.ace_gutter-cell').allInnerTexts()).toEqual(['1', '2', '3'])
    await page.getByRole('button', { name: 'Copy' }).first().click()
    expect(await page.evaluate('navigator.clipboard.readText()')).toBe('{"on":true}')
    await checkAccessibility()
  })

  it('asks before any way of leaving discards an edit', async () => {
    await page.getByRole('button', { name: 'Edit' }).press('Enter')
    await page.locator('.code.edited textarea:focus').waitFor()
    await paste('{"on":tru}')
    const address = page.url()
    const ways = [
      () => page.getByRole('treeitem', { name: /^mark/ }).click(),
      () => page.getByRole('link', { name: 'Watch' }).click(),
      () => page.getByRole('button', { name: 'New key' }).click(),
      () => page.getByRole('button', { name: 'Cancel' }).click(),
      () => page.getByRole('button', { name: 'Log out' }).click(),
      () => page.evaluate('history.go(-4)'),
    ]
    for (const leave of ways) {
      await leave()
      await dialogButton('Keep editing').click()
      await page.getByRole('dialog').waitFor({ state: 'detached' })
      expect(page.url()).toBe(address)
    }
    const [question] = await Promise.all([page.waitForEvent('dialog'), page.close({ runBeforeUnload: true })])
    await question.dismiss()
    await page.locator('.code.edited').getByText('{"on":tru}').waitFor()
    await checkAccessibility()
  })

  it('warns before invalid JSON replaces valid JSON', async () => {
    await using other = await client()
    await page.getByRole('button', { name: 'Save' }).click()
    await dialogButton('Save anyway').waitFor()
    await checkAccessibility()
    expect(await other.store('default').getText('flag')).toBe('{"on":true}')
    await dialogButton('Save anyway').click()
    await page.locator('.code.shown').getByText('{"on":tru}').waitFor()
  })

  it('keeps an edit while its key is deleted, and discards it when the user agrees', async () => {
    await using other = await client()
    await page.getByRole('button', { name: 'Edit' }).click()
    await paste('draft')
    await other.store('default').delete('flag')
    await page.getByText('This key does not exist').waitFor()
    await page.getByRole('treeitem', { name: /^mark/ }).click()
    await dialogButton('Discard').click()
    await page.getByRole('heading', { name: 'mark' }).waitFor()
  })

  it('opens a link in a new tab, with no token in localStorage, and logs out all tabs together', async () => {
    const first = await open(token)
    await first.getByRole('heading', { name: 'Healthy' }).waitFor()
    const second = await first.context().newPage()
    await second.goto(`${origin}/ui#/keys/default/cart%2F/`)
    await second.getByRole('row', { name: '7 {"items":9}' }).waitFor()
    expect(await first.context().storageState()).toEqual({ cookies: [], origins: [] })
    await second.getByRole('button', { name: 'Log out' }).click()
    await first.getByText('You have logged out in another tab').waitFor()
    expect(await first.evaluate('JSON.stringify(sessionStorage)')).not.toContain(token)
    await checkAccessibility(first)
    await first.context().close()
  })

  it('shows size by prefix, load by token, and who deleted a prefix', async () => {
    await using sdk = await client()
    await sdk.store('default').set('sized/deep/1', 'x'.repeat(100_000))
    await sdk.store('default').deleteRange({ prefix: '<b>/' })
    const before = page.url()
    onTestFinished(async () => void (await page.goto(before)))
    await page.getByRole('link', { name: 'Usage' }).click()
    await page.getByRole('link', { name: 'sized/' }).click()
    await page.getByRole('row', { name: 'sized/deep/ 1 97.7 KiB' }).waitFor()
    await page.getByRole('rowheader', { name: 'admin' }).waitFor()
    await page.getByRole('link', { name: 'Audit' }).click()
    await page.getByRole('row', { name: 'admin range-delete default prefix=<b>/ deleted=0' }).waitFor()
    await page.getByLabel('Action').selectOption('app-remove')
    await page.getByText('No entries match.').waitFor()
  })

  it('shows the versions of a key, restores none over an unseen change, and purges them', async () => {
    await using other = await client()
    await other.createStore({ name: 'shop' })
    const store = other.store('shop')
    const { revision } = await store.set('config', 'one <img src=x>', { contentType: 'text/html' })
    await other.updateStore('shop', { history: '1h' })
    await store.set('config', 'two <img src=x>')
    await page.goto(`${origin}/ui#/keys/shop/config`)
    await page.reload()
    const versions = page.getByRole('region', { name: 'Versions' })
    await expect
      .poll(() => versions.locator('del, ins, b').allTextContents())
      .toEqual(['admin', 'one', 'two'])
    expect(await page.locator('main img').count()).toBe(0)
    const restore = versions.getByRole('button', { name: `Restore revision ${revision}` })
    await restore.click()
    await dialogButton('Restore').waitFor()
    expect(await store.getText('config')).toBe('two <img src=x>')
    await store.set('config', 'three')
    await page.locator('.code').getByText('three').waitFor()
    await dialogButton('Restore').click()
    await versions.getByText('Nothing was restored').waitFor()
    await dialogButton('Cancel').click()
    await checkAccessibility()
    await restore.click()
    await dialogButton('Restore').click()
    await page.locator('.code').getByText('one <img src=x>').waitFor()
    expect((await store.getEntry('config'))?.contentType).toBe('text/html')
    await versions.getByRole('button', { name: 'Purge earlier values' }).click()
    await page.getByRole('dialog').getByRole('textbox').fill('purge')
    await page.keyboard.press('Enter')
    await expect.poll(() => versions.textContent()).not.toMatch(/two|three|Restore/)
  })

  it('finds who deleted a prefix, restores one key, and reverts those that did not change after the plan', async () => {
    await using other = await client()
    const store = other.store('shop')
    await store.setMany(Array.from({ length: 150 }, (_, at) => [`order/${at}`, `${at}`] as const))
    const { secret } = await other.mintToken({ name: 'cleanup', stores: ['shop'] })
    await using cleanup = connect({ endpoints: [origin], token: secret, timeout: '15s' })
    await cleanup.store('shop').deleteRange({ prefix: 'order/' })
    await page.getByRole('treeitem', { name: /^shop/ }).click()
    await page.getByRole('button', { name: 'History' }).click()
    await page.getByRole('button', { name: 'Deleted keys' }).click()
    const restore = page.getByRole('button', { name: 'Restore order/0' })
    await restore.click()
    await dialogButton('Restore').click()
    await restore.waitFor({ state: 'detached' })
    await page.getByRole('button', { name: 'Changes' }).click()
    await page.getByRole('listitem').filter({ hasText: 'deleted by cleanup' }).getByRole('button').click()
    await page.getByRole('button', { name: 'Show plan' }).click()
    const revert = page.getByRole('button', { name: 'Revert 149 keys' })
    await revert.waitFor()
    await store.set('order/7', 'later')
    await revert.click()
    await page.getByText('1 key skipped: changed meanwhile').waitFor()
    await page.getByRole('button', { name: 'Close' }).click()
    await page.getByRole('treeitem', { name: 'shop 151' }).waitFor()
    await checkAccessibility()
    expect(await Promise.all([0, 7, 149].map((at) => store.getText(`order/${at}`)))).toEqual([
      '0',
      'later',
      '149',
    ])
  })

  it('restores a prefix from a backup file, after a plan for the current fields', async () => {
    await using other = await client()
    await page.getByRole('button', { name: 'Restore from backup' }).click()
    const dialog = page.getByRole('dialog')
    await dialog
      .getByLabel('Backup file')
      .setInputFiles(`${import.meta.dirname}/../released/fixtures/ea19eac.backup`)
    await dialog.getByLabel('Store in the backup').fill('carts')
    await dialog.getByRole('button', { name: 'Show plan' }).click()
    await dialog.getByRole('button', { name: 'Restore 3 keys' }).waitFor()
    await dialog.getByLabel('Prefix').fill('eu/')
    await dialog.getByRole('button', { name: 'Show plan' }).click()
    await dialog.getByRole('button', { name: 'Restore 2 keys' }).click()
    await dialog.getByRole('button', { name: 'Close' }).click()
    expect(await other.store('shop').getMany(['eu/grüße', 'us/1'])).toEqual([
      Uint8Array.of(0, 255, 10),
      undefined,
    ])
  })

  it('shows that a key is leased, and keeps it so when it is edited', async () => {
    await using other = await client()
    const store = other.store('shop')
    await using lease = await other.lease('1h')
    await store.set('service:a', 'up', { lease })
    await page.goto(`${origin}/ui#/keys/shop/service:a`)
    await page.getByText('with its lease').waitFor()
    await page.getByRole('button', { name: 'Edit' }).click()
    await paste('down')
    await page.getByRole('button', { name: 'Save' }).click()
    await expect.poll(() => store.getText('service:a')).toBe('down')
    expect((await store.getEntry('service:a'))?.leased).toBe(true)
    // The key ends with this test's lease, so the page must stop reading it.
    await page.goto(`${origin}/ui`)
  })

  it('works under the sub-path of a proxy', async () => {
    const proxy = createServer((request, response) => {
      const { url = '', method, headers } = request
      if (!url.startsWith('/kv/')) return void response.writeHead(404).end()
      const forwarded = httpRequest(origin + url.slice(3), { method, headers, agent: false }, (upstream) =>
        upstream.pipe(response.writeHead(upstream.statusCode ?? 502, upstream.headers)),
      )
      request.pipe(forwarded).on('error', () => response.destroy())
    }).listen(0, '127.0.0.1')
    onTestFinished(() => proxy.close().closeAllConnections())
    await once(proxy, 'listening')
    const base = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}/kv`
    const proxied = await open(token, base)
    await proxied.getByRole('link', { name: 'Stores' }).click()
    await proxied.getByRole('button', { name: 'Back up' }).click()
    await Promise.all([
      proxied.waitForEvent('download'),
      proxied.getByRole('button', { name: 'Download a backup' }).click(),
    ])
    expect(await proxied.locator('.commands').textContent()).toContain(`${base}/v1/backup`)
    // Other apps may share the proxy's origin, so the tab offers its token to nobody. Messages arrive in order.
    await proxied.evaluate(`new Promise((resolve) => {
      globalThis.heard = []
      const [other, last] = [0, 1].map(() => new BroadcastChannel('trivet.login'))
      other.onmessage = ({ data }) => (data === 'end' ? resolve() : heard.push(data))
      last.onmessage = ({ data }) => data.type === 'ask' && last.postMessage('end')
      other.postMessage({ type: 'ask' })
    })`)
    expect(await proxied.evaluate('heard')).toEqual([])
    await proxied.close()
  })

  it('shows a restricted token only what it may access, and logs out when it is revoked', async () => {
    await using admin = await client()
    const { secret } = await admin.mintToken({
      name: 'looker',
      stores: [{ store: 'default', access: 'read', prefix: 'cart/' }],
    })
    const narrow = await open(secret)
    await narrow.getByRole('link', { name: 'Keys' }).click()
    expect(await narrow.getByRole('navigation').getByRole('link').allTextContents()).toEqual([
      'Cluster',
      'Keys',
      'Watch',
    ])
    await narrow.getByRole('treeitem', { name: /^7/ }).click()
    await narrow.getByRole('heading', { name: 'cart/7' }).waitFor()
    expect(await narrow.getByRole('button', { name: /New key|Edit|Delete/ }).count()).toBe(0)

    await page.getByRole('link', { name: 'Tokens' }).click()
    await page
      .getByRole('row', { name: /looker/ })
      .getByRole('button', { name: 'Revoke' })
      .click()
    const dialog = page.getByRole('dialog')
    expect(await dialog.getByRole('button', { name: 'Revoke token' }).isDisabled()).toBe(true)
    await dialog.getByRole('textbox').fill('looker')
    await dialog.getByRole('button', { name: 'Revoke token' }).click()
    await narrow.getByText('The token looker is no longer valid').waitFor()
    await narrow.close()
  })

  it('keeps an unsaved edit on the screen when its store is dropped and its token revoked', async () => {
    await using admin = await client()
    await admin.createStore({ name: 'brief' })
    const editing = await open((await admin.mintToken({ name: 'second-admin', admin: true })).secret)
    await editing.getByRole('heading', { name: 'Healthy' }).waitFor()
    await editing.goto(`${origin}/ui#/keys/brief//new`)
    await paste('ten minutes of typing', editing)
    await admin.dropStore('brief')
    for (const _ of [1, 2]) await editing.waitForResponse(/\/v1\/stores$/)
    await admin.revokeToken('second-admin')
    await editing.getByText('Your edit is not saved').waitFor()
    await editing.getByText('ten minutes of typing').waitFor()
    await editing.close()
  })

  it('shows many tokens in pages, and filters them', async () => {
    await using admin = await client()
    await Promise.all(
      Array.from({ length: 30 }, (_, at) => admin.mintToken({ name: `user-${at}`, stores: ['shop'] })),
    )
    await page.getByText('1–25 of 32 tokens').waitFor()
    await page.getByRole('button', { name: 'Next' }).click()
    await expect.poll(() => page.getByRole('rowheader').count()).toBe(7)
    await page.getByLabel('Filter tokens').fill('user-*7')
    await expect.poll(() => page.getByRole('rowheader').count()).toBe(3)
  })

  it('lists recent changes, and has no serious fault of accessibility on any page', async () => {
    await using other = await client()
    await using _lease = await other.lease('1h')
    const contents = {
      Cluster: () =>
        page.getByRole('region', { name: 'Recent changes' }).getByRole('listitem').first().getByText('news'),
      Keys: () => page.getByRole('rowheader', { name: 'cart/7' }),
      Watch: () => page.getByRole('link', { name: 'news' }).first(),
      Leases: () => page.getByRole('button', { name: 'Inspect' }).first(),
      Stores: () => page.getByRole('rowheader', { name: 'shop' }),
      Tokens: () => page.getByRole('rowheader', { name: 'cleanup' }),
      Members: () => page.getByRole('rowheader', { name: 'n1' }),
      Usage: () => page.getByRole('rowheader', { name: 'admin', exact: true }),
      Audit: () => page.getByRole('cell', { name: 'store-create' }).first(),
    }
    const links = page.getByRole('navigation').getByRole('link')
    expect(await links.allTextContents()).toEqual(Object.keys(contents))
    for (const [name, content] of Object.entries(contents)) {
      await links.getByText(name).click()
      await expect
        .poll(
          async () => {
            // Only shop keeps a history, and the watch begins with default.
            if (name === 'Cluster') await other.store('shop').increment('news')
            if (name === 'Watch') await other.store('default').increment('news')
            return content().count()
          },
          { interval: 250, timeout: 15_000, message: name },
        )
        .toBe(1)
      await checkAccessibility()
    }
  })

  it('adds a read replica, promotes it, and shows when it becomes a voter', async () => {
    const peer = await build('n4', 4)
    await page.getByRole('link', { name: 'Members' }).click()
    await page.getByRole('button', { name: 'New member' }).click()
    await page.getByLabel('Name').fill('n4')
    await enter('n4', peer)
    await page.getByLabel('Read replica').check()
    await page.getByRole('button', { name: 'Add member' }).click()
    await page.getByRole('listitem').filter({ hasText: 'n4 was added' }).waitFor()
    await page
      .getByRole('row', { name: /^n4 read replica/ })
      .getByRole('button', { name: 'Promote' })
      .click()
    await page.getByRole('dialog').getByRole('button', { name: 'Make voter' }).click()
    await page.getByRole('row', { name: /^n4 follower/ }).waitFor()
    // Empty again, for the next one.
    await page.getByRole('button', { name: 'New member' }).click()
    expect(await page.getByLabel('Name').inputValue()).toBe('')
    await dialogButton('Cancel').click()
  })

  it('removes a member, whose own page then links to the others', async () => {
    const leader = await nodes.cluster.leader()
    const at = nodes.apis.findIndex(
      ({ address }, index) => address.url !== origin && nodes.cluster.ids[index] !== leader,
    )
    const id = nodes.cluster.ids[at] ?? ''
    const removed = await open(token, nodes.apis[at]?.address.url)
    await removed.getByRole('heading', { name: 'Healthy' }).waitFor()
    await page.getByRole('row', { name: id }).getByRole('button', { name: 'Remove' }).click()
    const dialog = page.getByRole('dialog')
    await dialog.getByText('3 voters will be left, and 1 of them may fail').waitFor()
    await dialog.getByRole('textbox').fill(id)
    await page.keyboard.press('Enter')
    await page.getByRole('row', { name: id }).waitFor({ state: 'detached' })
    await removed.getByText(`${id} is no longer a member of the cluster`).waitFor()
    // It hears nothing from the others any more, which is no fault of theirs.
    expect(await removed.getByText('does not answer').count()).toBe(0)
    expect(await removed.getByRole('button', { name: /^Open at/ }).count()).toBe(3)
    await removed.close()
  })

  it('replaces a member that has lost its disk', async () => {
    await nodes.cluster.crash('n4')
    await page.getByRole('row', { name: /^n4 down/ }).waitFor()
    const peer = await build('n4', 5)
    await page.getByRole('row', { name: 'n4' }).getByRole('button', { name: 'Replace' }).click()
    await expect.poll(() => focused()).toBe('Address for clients')
    await enter('n4', peer)
    await page.getByLabel('Type n4 to confirm').fill('n4')
    await page.getByRole('button', { name: 'Replace n4' }).click()
    await page.getByRole('listitem').filter({ hasText: 'n4 was replaced' }).waitFor()
    await page.getByRole('row', { name: /^n4 follower/ }).waitFor()
    await page.getByRole('dialog').waitFor({ state: 'detached' })
  })

  it('transfers leadership by keyboard alone, unless the dialog is cancelled', async () => {
    const leader = await nodes.cluster.leader()
    const button = page.getByRole('row', { name: 'n4' }).getByRole('button', { name: 'Make leader' })
    await button.focus()
    await page.keyboard.press('Enter')
    await page.getByRole('dialog').getByText(`${leader} hands over to n4`).waitFor()
    await page.keyboard.press('Enter')
    await page.getByRole('dialog').waitFor({ state: 'detached' })
    expect(await focused()).toBe('Make leader')
    expect(await nodes.cluster.leader()).toBe(leader)
    await page.keyboard.press('Enter')
    await page.getByRole('dialog').waitFor()
    await page.keyboard.press('Tab')
    await page.keyboard.press('Enter')
    await page.getByRole('row', { name: /^n4 leader/ }).waitFor()
  })

  it('sets the quota of a store, and revokes a lease', async () => {
    await using admin = await client()
    await admin.createStore({ name: 'services', history: '1h', maxKeys: 10 })
    await admin.store('services').set('api/1', 'up', { lease: await admin.lease('1h') })
    const dialog = page.getByRole('dialog')
    await page.getByRole('link', { name: 'Stores' }).click()
    await page
      .getByRole('row', { name: /^services 1 of 10/ })
      .getByRole('button', { name: 'Settings' })
      .click()
    await dialog.getByLabel('Max keys').fill('')
    await dialog.getByLabel('Max size').fill('5MiB')
    await dialog.getByRole('button', { name: 'Save' }).click()
    await page.getByRole('row', { name: /^services 1 7 \w+ of 5.0 MiB .* 1h/ }).waitFor()
    await page.getByRole('link', { name: 'Leases' }).click()
    await page.getByRole('button', { name: 'Inspect' }).click()
    await dialog.getByText('api/1 in services').waitFor()
    await dialog.getByRole('textbox').fill('admin')
    await dialog.getByRole('button', { name: 'Revoke lease' }).click()
    await page.getByText('0 leases').waitFor()
    expect(await admin.store('services').exists('api/1')).toBe(false)
    await admin.dropStore('services')
  })

  it('downloads a backup that an empty cluster restores', async () => {
    await page.getByRole('link', { name: 'Stores' }).click()
    await page.getByRole('button', { name: 'Back up' }).click()
    const [download] = await Promise.all([
      page.waitForEvent('download'),
      page.getByRole('button', { name: 'Download a backup' }).click(),
    ])
    expect(download.suggestedFilename()).toMatch(/^trivet-[-\d]+\.backup$/)
    await using empty = await startServedCluster({ seed: 13, nodes: 1, founding })
    const url = empty.next()
    const headers = { 'content-type': 'application/octet-stream' }
    const body = await readFile(await download.path())
    expect(await ask(url, 'POST', '/v1/restore', { token, headers, body })).toMatchObject({ status: 200 })
    const restored = await open(token, url)
    await restored.getByRole('link', { name: 'Keys' }).click()
    await restored.getByRole('treeitem', { name: /^cart/ }).click()
    await restored.getByRole('treeitem', { name: /^7/ }).click()
    await restored.getByText('"items": 9').waitFor()
    await restored.close()
  })

  it('fits a narrow window, even with long names, and truncates no secret', async () => {
    await using other = await client()
    await other.createStore({ name: 'a-store-with-a-name-that-is-wider-than-a-narrow-window' })
    onTestFinished(() => page.setViewportSize(size))
    await page.setViewportSize({ width: 360, height: 700 })
    for (const link of await page.getByRole('navigation').getByRole('link').all()) {
      await link.click()
      await page.getByText('Equivalent commands').or(page.getByRole('tree')).first().waitFor()
      expect(await cutParts(), String(await link.textContent())).toEqual([])
    }
    await other.store('default').set('blob', new Uint8Array(64))
    await page.goto(`${origin}/ui#/keys/default/blob`)
    await page.getByText(/^000000/).waitFor()
    expect(await cutParts()).toEqual([])
    await page.getByRole('link', { name: 'Tokens' }).click()
    await page.getByRole('button', { name: 'New token' }).click()
    // Not by its label: that of the stores contains their names, and with them this word.
    await page.getByRole('textbox', { name: 'Name', exact: true }).fill('narrow')
    await page.getByRole('button', { name: 'Create' }).click()
    await page.getByText('The secret of narrow').waitFor()
    expect(await cutParts()).toEqual([])
  })

  it('shows one node down and the new leader after the leader is killed', async () => {
    const leader = await nodes.cluster.leader()
    await page.getByRole('link', { name: 'Cluster' }).click()
    await page.getByRole('heading', { name: 'Healthy' }).waitFor()
    const order = await page.getByRole('rowheader').allInnerTexts()
    expect(order).toEqual(order.toSorted())
    await nodes.cluster.crash(leader)
    await page.getByText(`${leader} does not answer the others`).waitFor()
    // Its last figures are not those of now.
    const cells = await page.getByRole('row', { name: leader }).getByRole('cell').allTextContents()
    expect(cells).toEqual(['down', '–', '–', '–', '–', '–'])
    const others = nodes.cluster.ids.filter((id) => id !== leader).join('|')
    await page.getByRole('row', { name: new RegExp(`^(${others}) .* up leader`) }).waitFor()
    await page.locator('.degraded').getByRole('heading', { name: '1 node down' }).waitFor()
    expect(await page.getByRole('rowheader').allInnerTexts()).toEqual(order)
    await expect.poll(() => page.title()).toMatch(/^1 node down/)
    await checkAccessibility()
  })

  it('opens without a quorum, and continues when it returns', async () => {
    const others = nodes.cluster.ids.filter((_, at) => nodes.apis[at]?.address.url !== origin)
    await nodes.cluster.crash(...others)
    await page.getByRole('link', { name: 'Keys' }).click()
    const late = await open(token)
    await late.locator('.down').getByRole('heading', { name: 'No quorum' }).waitFor()
    await late.getByText('That is not a majority').waitFor()
    await checkAccessibility(late)
    await late.close()
    await page.getByText('Retrying automatically').waitFor()
    await nodes.cluster.start('n4')
    await page.getByRole('treeitem', { name: /cart/ }).waitFor()
  })

  it('is small', async () => {
    const sizes = ['app.js', 'app.css'].map(async (name) => {
      const answer = await ask(origin, 'HEAD', `/ui/${name}`, { headers: { 'accept-encoding': 'gzip' } })
      return Number(answer.headers['content-length'])
    })
    const [script = 0, styles = 0] = await Promise.all(sizes)
    expect(script).toBeGreaterThan(10_000)
    expect(script + styles).toBeLessThan(150_000)
  })

  it('has contacted only its node, caused no CSP violation, and sent no token in a URL', () => {
    expect(asked.filter(({ url, from }) => !url.startsWith(`${from}/`) && !url.startsWith('blob:'))).toEqual(
      [],
    )
    // The browser's own list has the fragment of the link, which no server gets.
    expect(asked.filter(({ url }) => url.split('#')[0]?.includes(token))).toEqual([])
    // Browsers write down what is refused: a revoked token with 401, and requests without a leader with 503.
    // The store brief was dropped under an open page.
    const expected = /status of (401|412|503)|status of 404 .*\/stores\/brief\//
    expect(complaints.filter((text) => !expected.test(text))).toEqual([])
  })
})

// Steps of the dashboard's browser test: browsing, searching and editing keys.

import { expect, it } from 'vitest'
import { eventually } from '../../../../src/testing/eventually.ts'
import {
  asked,
  checkAccessibility,
  client,
  dialogButton,
  open,
  origin,
  page,
  paste,
  token,
  waitUntilHealthy,
} from './session.ts'

export function keySteps(): void {
  it('the Keys page creates a key, and shows it in the tree', async () => {
    await page.getByRole('link', { name: 'Keys' }).click()
    await page.getByRole('button', { name: 'New key' }).click()
    await page.getByLabel('Key', { exact: true }).fill('cart/7')
    await paste('{"items":3,"total":12345678901234567890}')
    const ttlField = page.getByLabel('TTL')
    await ttlField.fill('5 minutes')
    await page.getByRole('button', { name: 'Create' }).click()
    expect(await ttlField.evaluate((field) => field.matches(':focus:invalid'))).toBe(true)
    await ttlField.fill('5m')
    await page.getByRole('button', { name: 'Create' }).click()
    await page.getByRole('heading', { name: 'cart/7' }).waitFor()
    await page.getByRole('treeitem', { name: /cart\// }).waitFor()
    // The page must show every digit, although a JavaScript number cannot represent them all.
    await page.getByText('"total": 12345678901234567890').waitFor()
  })

  it("the editor does not save over another client's change, and shows both versions", async () => {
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
    await eventually(async () => expect(await other.store('default').getJson('cart/7')).toEqual({ items: 4 }))
  })

  it('the Watch page shows live changes with their diffs, and renders markup as plain text', async () => {
    await using other = await client()
    await page.getByRole('link', { name: 'Watch' }).click()
    await page.getByText('No changes yet').waitFor()
    await other.store('default').set('mark', '<img src=x onerror=alert(1)>')
    await page.getByRole('link', { name: 'mark' }).waitFor()
    await other.store('default').setJson('cart/7', { items: 9 })
    const change = page.getByRole('listitem').filter({ hasText: 'cart/7' }).first()
    await eventually(async () => expect(await change.locator('del').allTextContents()).toEqual(['4']))
    expect(await change.locator('ins').allTextContents()).toEqual(['9'])
    expect(await change.textContent()).toContain('by admin')
    expect(await page.locator('main img').count()).toBe(0)
  })

  it("a link to a key opens the key's folders in the tree", async () => {
    await page.getByRole('link', { name: 'cart/7' }).first().click()
    await page.getByRole('treeitem', { name: /^7/, selected: true }).waitFor()
  })

  it('the search says when it has found more keys than it shows', async () => {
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

  it('the search finds keys by a pattern with *', async () => {
    await page.getByLabel('Search keys').fill('m*/20*7')
    await page.getByText(/^11 keys$/).waitFor()
    await checkAccessibility()
  })

  it('the table of a prefix has pages and a filter, updates on changes, and fetches no large value', async () => {
    await using other = await client()
    const store = other.store('default')
    await page.goto(`${origin}/ui#/keys/default/many%2F/`)
    await page.getByText('1–50').waitFor()
    await page.getByRole('button', { name: 'Next' }).click()
    await page.getByRole('rowheader').first().getByText('1042', { exact: true }).waitFor()
    await page.getByLabel('Filter by the start of the name').fill('209')
    await eventually(async () => expect(await page.getByRole('rowheader').count()).toBe(11))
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
    // The table must poll, because a watch stream for each tab would use up the browser's six connections.
    expect(asked.filter(({ url }) => url.includes('/watch') && url.includes('many'))).toEqual([])
  })

  it("the dashboard counts the keys of a prefix before it deletes them, and then updates the store's count", async () => {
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

  it('a delete that the history cannot keep needs a second choice, and leaves a held lock', async () => {
    await using other = await client()
    await other.createStore({ name: 'short', history: '1h', historyBytes: 10_000 })
    const store = other.store('short')
    await store.set('draft/1', 'x'.repeat(20_000))
    await store.set('draft/1/.lock/holder', '', { ttl: '1h' })
    await page.goto(`${origin}/ui#/keys/short`)
    await page.reload()
    await page.getByRole('treeitem', { name: 'draft/ 2' }).click()
    await page.getByRole('button', { name: 'Delete all' }).click()
    await page.getByText('The keys of held locks stay.').waitFor()
    await page.getByRole('dialog').getByRole('textbox').fill('draft/')
    await page.getByRole('button', { name: 'Delete 1 key' }).click()
    await page.getByText(/could not be undone/).waitFor()
    expect(await store.exists('draft/1')).toBe(true)
    await page.getByLabel('Delete without undo').check()
    await page.getByRole('button', { name: 'Delete 1 key' }).click()
    await page.getByRole('dialog').waitFor({ state: 'hidden' })
    expect(await Array.fromAsync(store.getKeys())).toEqual(['draft/1/.lock/holder'])
    await page.goto(`${origin}/ui#/keys/default`)
    await other.dropStore('short')
  })

  it('a delete that would remove a lock during an upgrade needs a second choice, also without a history', async () => {
    await using other = await client()
    await other.createStore({ name: 'held' })
    await other.store('held').set('draft/1', '')
    await other.store('held').set('draft/1/.lock/holder', '', { ttl: '1h' })
    await page.route(
      (url) => url.searchParams.has('keepHistory'),
      (route) =>
        route.fulfill({
          status: 400,
          contentType: 'application/problem+json',
          json: { code: 'invalid-request', field: 'keepHistory', detail: 'keepHistory needs an upgrade' },
        }),
      { times: 1 },
    )
    await page.goto(`${origin}/ui#/keys/held`)
    await page.reload()
    await page.getByRole('treeitem', { name: 'draft/ 2' }).click()
    await page.getByRole('button', { name: 'Delete all' }).click()
    await page.getByRole('dialog').getByRole('textbox').fill('draft/')
    await page.getByRole('button', { name: 'Delete 1 key' }).click()
    await page.getByText(/also removes locks/).waitFor()
    expect(await page.getByText('The keys of held locks stay.').count()).toBe(0)
    await page.getByRole('button', { name: 'Cancel' }).click()
    await page.goto(`${origin}/ui#/keys/default`)
    await other.dropStore('held')
  })

  it('the editor changes only the edited bytes, and keeps a TTL that was renewed during the edit', async () => {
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
    await eventually(async () => expect(await store.getText('a  b')).toBe('1\r\n2\n3\r45'))
    expect((await store.getEntry('a  b'))?.expires).toEqual(touched?.expires)
  })

  it('a new key appears in the tree without a reload, and its value has highlighting, line numbers and a copy button', async () => {
    await using other = await client()
    await other.store('default').set('flag', '{"on":true}')
    await page.getByRole('treeitem', { name: /^flag/ }).click()
    await page.locator('.ace_boolean').getByText('true').waitFor()
    expect(await page.locator('.ace_gutter-cell').allInnerTexts()).toEqual(['1', '2', '3'])
    await page.getByRole('button', { name: 'Copy' }).first().click()
    expect(await page.evaluate('navigator.clipboard.readText()')).toBe('{"on":true}')
    await checkAccessibility()
  })

  it('the editor asks for confirmation before any navigation discards an edit', async () => {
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
      await page.locator('dialog').waitFor({ state: 'detached' })
      expect(page.url()).toBe(address)
    }
    const [question] = await Promise.all([page.waitForEvent('dialog'), page.close({ runBeforeUnload: true })])
    await question.dismiss()
    await page.locator('.code.edited').getByText('{"on":tru}').waitFor()
    await checkAccessibility()
  })

  it('the editor warns before invalid JSON replaces valid JSON', async () => {
    await using other = await client()
    await page.getByRole('button', { name: 'Save' }).click()
    await dialogButton('Save anyway').waitFor()
    await checkAccessibility()
    expect(await other.store('default').getText('flag')).toBe('{"on":true}')
    await dialogButton('Save anyway').click()
    await page.locator('.code.shown').getByText('{"on":tru}').waitFor()
  })

  it('the editor keeps an edit while its key is deleted, and discards it when the user agrees', async () => {
    await using other = await client()
    await page.getByRole('button', { name: 'Edit' }).click()
    await paste('draft')
    await other.store('default').delete('flag')
    await page.getByText('This key does not exist').waitFor()
    await page.getByRole('treeitem', { name: /^mark/ }).click()
    await dialogButton('Discard').click()
    await page.getByRole('heading', { name: 'mark' }).waitFor()
  })

  it('a new tab shares the login without storing the token in localStorage, and all tabs log out together', async () => {
    const first = await open(token)
    await waitUntilHealthy(first)
    const second = await first.context().newPage()
    await second.goto(`${origin}/ui#/keys/default/cart%2F/`)
    await second.getByRole('row', { name: '7 {"items":9}' }).waitFor()
    expect(JSON.stringify(await first.context().storageState())).not.toContain(token)
    await second.getByRole('button', { name: 'Log out' }).click()
    await first.getByText('You have logged out in another tab').waitFor()
    expect(await first.evaluate('JSON.stringify(sessionStorage)')).not.toContain(token)
    await checkAccessibility(first)
    await first.context().close()
  })
}

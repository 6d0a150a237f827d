// Tests that the tree, the table, the search and the history show the keys as they are.

import { expect, it } from 'vitest'
import { checkAccessibility, client, holdRequests, openRoute, origin } from './session.ts'

export function browsingTests(): void {
  it("a tab follows a change of its token's grants", async () => {
    await using admin = await client()
    await admin.store('default').setMany([
      ['before/1', 'no longer granted'],
      ['after/1', 'newly granted'],
    ])
    const { secret } = await admin.mintToken({
      name: 'moved',
      stores: [{ store: 'default', prefix: 'before/' }],
    })
    const page = await openRoute('keys', secret)
    await page.getByText('no longer granted').waitFor()
    await admin.updateToken('moved', { stores: [{ store: 'default', prefix: 'after/' }], mint: true })
    await page.getByText('newly granted').waitFor()
    await page.getByRole('link', { name: 'Tokens' }).waitFor()
    await page.getByRole('treeitem', { name: /^1/ }).waitFor()
    await page.locator('main .failure').first().waitFor({ state: 'detached' })
    expect(await page.locator('main').textContent()).not.toMatch(/before\/|no longer granted/)
  })

  it('the tree lists no store that does not exist', async () => {
    await using admin = await client()
    const { secret } = await admin.mintToken({ name: 'early', stores: ['default', 'defualt'] })
    const page = await openRoute('keys', secret)
    await page.getByRole('treeitem', { name: /^default/ }).waitFor()
    expect(await page.getByRole('treeitem', { name: /^defualt/ }).count()).toBe(0)
  })

  it.each([
    ['counts a key once under overlapping grants', 'sought/a/1', 'ught/a'],
    ['ignores a space at the end', 'spaced/1', 'spaced/1 '],
  ])('the search %s', async (_, key, text) => {
    await using admin = await client()
    await admin.store('default').set(key, '')
    const stores = [
      { store: 'default', access: 'read' },
      { store: 'default', prefix: 'sought/' },
    ] as const
    const { secret } = await admin.mintToken({ name: `seeker-${key.length}`, stores })
    const page = await openRoute('keys', secret)
    await page.getByLabel('Search keys').fill(text)
    expect(await page.getByText(/^\d+ keys?$/).textContent()).toBe('1 key')
  })

  it('the search shows no old count under a new text', async () => {
    const page = await openRoute('keys')
    await page.getByLabel('Search keys').fill('nowhere')
    await page.getByText(/^0 keys$/).waitFor()
    const release = await holdRequests(page, '**/keys?*')
    await page.getByLabel('Search keys').fill('other')
    expect(await page.locator('.found').textContent()).toBe('Searching…')
    release()
  })

  it('the tree shows a linked key or folder beyond the first page, without reading the pages before it', async () => {
    await using admin = await client()
    await admin.createStore({ name: 'wide' })
    const store = admin.store('wide')
    for (const letter of 'ab')
      await store.setMany(Array.from({ length: 1000 }, (_, at) => [letter + at, ''] as const))
    await store.setMany([
      ['y/deep', ''],
      ['z', ''],
    ])
    const page = await openRoute('keys/wide/z')
    const urls: string[] = []
    page.on('request', (request) => urls.push(request.url()))
    await page.getByRole('treeitem', { name: /^z/, selected: true }).waitFor()
    await page.goto(`${origin}/ui#/keys/wide/y%2Fdeep`)
    await page.getByRole('treeitem', { name: /^deep/, selected: true }).waitFor()
    expect(urls.filter((url) => url.includes('cursor'))).toEqual([])
    await admin.dropStore('wide')
  })

  it('the table takes quick clicks on Next, and leaves a last page whose keys were deleted', async () => {
    await using admin = await client()
    const store = admin.store('default')
    await store.setMany(Array.from({ length: 101 }, (_, at) => [`paged/${100 + at}`, ''] as const))
    const page = await openRoute('keys/default/paged%2F/')
    await page.getByRole('button', { name: 'Next' }).click()
    await page.getByRole('rowheader', { name: '150' }).waitFor()
    await page.getByRole('button', { name: 'Next' }).hover()
    await page.mouse.down({ clickCount: 2 })
    await page.mouse.up({ clickCount: 2 })
    await page.getByRole('rowheader', { name: '200' }).waitFor()
    await store.delete('paged/200')
    await page.getByRole('rowheader', { name: '150' }).waitFor()
  })

  it('a WAV value is no image, its overwrite is a change, and its long key is shortened', async () => {
    await using admin = await client()
    const key = `sound/${'x'.repeat(3000)}`
    const wav = Buffer.from('RIFF\0\0\0\0WAVEfmt ')
    await admin.store('default').set(key, wav)
    const page = await openRoute('watch/default/sound%2F')
    await page.getByText(/^Watching/).waitFor()
    await admin.store('default').set(key, wav)
    expect(await page.locator('.changes .kind').textContent()).toBe('changed')
    await page.locator('.changes a').click()
    await page.locator('pre.hex').waitFor()
    expect(await page.locator('.detail h1').textContent()).toHaveLength(160)
  })

  it('"Undo from here" says how to undo the earlier writes of a script too', async () => {
    await using admin = await client()
    await admin.createStore({ name: 'scripted', history: '1h' })
    for (const key of 'abc') await admin.store('scripted').set(key, '')
    const page = await openRoute('keys/scripted')
    await page.getByRole('button', { name: 'History' }).click()
    await page.getByRole('button', { name: 'Undo from here' }).first().click()
    await page.getByRole('dialog').getByText('choose its oldest row').waitFor()
    await checkAccessibility(page)
  })
}

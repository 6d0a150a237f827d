// Steps of the dashboard's browser test: proxies, restricted tokens and accessibility.

import { expect, it } from 'vitest'
import { eventually } from '../../../../src/testing/eventually.ts'
import { startProxy } from './proxy.ts'
import { checkAccessibility, client, open, origin, page, paste, token, waitUntilHealthy } from './session.ts'

export function accessSteps(): void {
  it('the dashboard works under the sub-path of a reverse proxy', async () => {
    const { url: base } = await startProxy(origin, { subPath: '/kv' })
    const proxied = await open(token, base)
    await proxied.getByRole('link', { name: 'Stores' }).click()
    await proxied.getByRole('button', { name: 'Back up' }).click()
    await Promise.all([
      proxied.waitForEvent('download'),
      proxied.getByRole('button', { name: 'Download a backup' }).click(),
    ])
    expect(await proxied.locator('.commands').textContent()).toContain(`${base}/v1/backup`)
    // Other applications may share the proxy's origin, so the tab must not offer its token. Broadcast
    // messages arrive in order, so a final message ends the wait.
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

  it('the dashboard shows a restricted token only what it may access, and logs out when the token is revoked', async () => {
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

  it('the dashboard keeps an unsaved edit on the screen when its store is dropped and the token is revoked', async () => {
    await using admin = await client()
    await admin.createStore({ name: 'brief' })
    const editing = await open((await admin.mintToken({ name: 'second-admin', admin: true })).secret)
    await waitUntilHealthy(editing)
    await editing.goto(`${origin}/ui#/keys/brief//new`)
    await paste('ten minutes of typing', editing)
    const listWithoutStore = editing.waitForResponse(
      async (response) => response.url().endsWith('/v1/stores') && !(await response.text()).includes('brief'),
    )
    await admin.dropStore('brief')
    await listWithoutStore
    await admin.revokeToken('second-admin')
    await editing.getByText('Your edit is not saved').waitFor()
    await editing.getByText('ten minutes of typing').waitFor()
    await editing.close()
  })

  it('the Tokens page warns of a token that expires soon, and updates its TTL and grants', async () => {
    await using admin = await client()
    await admin.mintToken({ name: 'billing', stores: [{ store: 'shop', prefix: 'bills/' }], ttl: '3d' })
    const warning = page.getByText('Expiring within 14 days: billing')
    await warning.waitFor()
    await page.getByRole('row', { name: 'billing' }).getByRole('button', { name: 'Update' }).click()
    const dialog = page.getByRole('dialog')
    await dialog.getByLabel('Valid from now for').fill('90d')
    await dialog.getByRole('button', { name: 'Add a grant' }).click()
    await dialog.getByRole('group', { name: 'Grant 2' }).getByLabel('Store').fill('default')
    await dialog.getByRole('button', { name: 'Update token' }).click()
    await warning.waitFor({ state: 'detached' })
    expect((await admin.tokens()).find(({ name }) => name === 'billing')?.grants).toEqual([
      { store: 'shop', access: 'read-write', prefix: 'bills/' },
      { store: 'default', access: 'read' },
    ])
    await admin.revokeToken('billing')
  })

  it('the Tokens page paginates and filters many tokens', async () => {
    await using admin = await client()
    await Promise.all(
      Array.from({ length: 30 }, (_, at) => admin.mintToken({ name: `user-${at}`, stores: ['shop'] })),
    )
    await page.getByText('1–25 of 32 tokens').waitFor()
    await page.getByRole('button', { name: 'Next' }).click()
    await eventually(async () => expect(await page.getByRole('rowheader').count()).toBe(7))
    await page.getByLabel('Filter tokens').fill('user-*7')
    await eventually(async () => expect(await page.getByRole('rowheader').count()).toBe(3))
  })

  it('the dashboard lists recent changes, and no page has a serious accessibility violation', async () => {
    await using other = await client()
    await using _lease = await other.lease('1h')
    const contents = {
      Cluster: () =>
        page
          .getByRole('region', { name: 'Recent changes' })
          .filter({ hasText: /left out: .*default/ })
          .getByRole('listitem')
          .first()
          .getByText('news'),
      Keys: () => page.getByRole('rowheader', { name: 'cart/7' }),
      Watch: () => page.getByRole('link', { name: 'news' }).first(),
      Leases: () => page.getByRole('button', { name: 'Inspect' }).first(),
      Stores: () => page.getByRole('rowheader', { name: 'shop' }),
      Tokens: () => page.getByRole('rowheader', { name: 'cleanup' }),
      Members: () => page.getByRole('rowheader', { name: 'n1' }),
      Usage: () => page.getByRole('rowheader', { name: 'admin yours' }),
      Audit: () => page.getByRole('cell', { name: 'store-create' }).first(),
    }
    const links = page.getByRole('navigation').getByRole('link')
    expect(await links.allTextContents()).toEqual(Object.keys(contents))
    for (const [name, content] of Object.entries(contents)) {
      await links.getByText(name).click()
      await eventually(
        async () => {
          // Only the store `shop` keeps a history, and the Watch page opens on the store `default`.
          if (name === 'Cluster') await other.store('shop').increment('news')
          if (name === 'Watch') await other.store('default').increment('news')
          expect(await content().count(), name).toBe(1)
        },
        { pauseMs: 250, seconds: 15 },
      )
      await checkAccessibility()
    }
  })
}

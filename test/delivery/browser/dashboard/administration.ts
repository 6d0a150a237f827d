// Tests that the pages for tokens, stores, leases and the audit log say what has happened, and what to do.

import type { Page } from 'playwright-core'
import { expect, it } from 'vitest'
import { client, dialogButton, openRoute, pressInRow } from './session.ts'

async function confirm(page: Page, name: string, label: string): Promise<void> {
  await page.getByLabel(`Type ${name} to confirm`).fill(name)
  await dialogButton(label, page).click()
}

export function administrationTests(): void {
  it('Revoke says that the last admin needs a successor without an expiry', async () => {
    await using admin = await client()
    await admin.mintToken({ name: 'deputy', admin: true, ttl: '90d' })
    const page = await openRoute('tokens')
    await pressInRow(page, 'admin yours', 'Revoke')
    await confirm(page, 'admin', 'Revoke token')
    expect(await page.getByRole('dialog').getByRole('alert').textContent()).toContain('without an expiry')
  })

  it('Update token refuses a new grant on a store that does not exist', async () => {
    await using admin = await client()
    await admin.mintToken({ name: 'clerk', stores: ['default'] })
    const page = await openRoute('tokens')
    await pressInRow(page, 'clerk', 'Update')
    await dialogButton('Add a grant', page).click()
    await page.getByRole('group', { name: 'Grant 2' }).getByLabel('Store').fill('defualt')
    await dialogButton('Update token', page).click()
    await page.getByText('The store defualt does not exist').waitFor()
    expect((await admin.tokens()).find(({ name }) => name === 'clerk')?.grants).toHaveLength(1)
  })

  it("Rotate takes an overlap of 0s, and Revoke removes the token's new secret", async () => {
    await using admin = await client()
    await admin.mintToken({ name: 'hasty', stores: ['default'] })
    const page = await openRoute('tokens')
    await pressInRow(page, 'hasty', 'Rotate')
    await page.getByLabel('The old secret stays valid for').fill('0s')
    await dialogButton('Rotate secret', page).click()
    await page.getByText('The old secret is no longer valid').waitFor()
    await pressInRow(page, 'hasty', 'Revoke')
    await confirm(page, 'hasty', 'Revoke token')
    await page.getByText('Copy it now').waitFor({ state: 'detached' })
  })

  it("New token takes a minter's whole prefix", async () => {
    await using admin = await client()
    const { secret } = await admin.mintToken({
      name: 'europe',
      stores: [{ store: 'default', prefix: 'eu/' }],
      mint: true,
    })
    const page = await openRoute('tokens', secret)
    await page.getByRole('button', { name: 'New token' }).click()
    await page.getByRole('option', { name: 'default: eu/' }).waitFor({ state: 'attached' })
    await page.getByLabel('Name', { exact: true }).fill('germany')
    await page.getByLabel('Key prefix').fill('eu/de/')
    await dialogButton('Create', page).click()
    await page.getByRole('heading', { name: 'The secret of germany', exact: true }).waitFor()
    expect((await admin.tokens()).find(({ name }) => name === 'germany')?.grants).toMatchObject([
      { prefix: 'eu/de/' },
    ])
  })

  it("the audit log has the revocation of the admin's own lease", async () => {
    await using admin = await client()
    const lease = await admin.lease('1h')
    await admin.store('default').set('mine/1', '', { lease })
    const page = await openRoute('leases')
    await pressInRow(page, lease.id, 'Inspect')
    await confirm(page, 'admin', 'Revoke lease')
    await page.locator('dialog').waitFor({ state: 'detached' })
    await page.getByRole('link', { name: 'Audit' }).click()
    await page.getByText(`Revoked the lease ${lease.id} of admin, which deleted 1 key`).waitFor()
  })

  it('the menu refreshes the audit log, whose filter ignores a space at the end', async () => {
    await using admin = await client()
    const page = await openRoute('audit')
    await page.getByRole('textbox', { name: 'Store' }).waitFor()
    await page.getByText('Loading…').waitFor({ state: 'detached' })
    await admin.createStore({ name: 'audited' })
    await page.getByRole('link', { name: 'Audit' }).click()
    await page.getByText('Created the store audited').waitFor()
    await page.getByRole('textbox', { name: 'Store' }).fill('audited ')
    await page.keyboard.press('Enter')
    await page.waitForURL(/audited$/)
  })

  it('Settings stays open when its store is dropped, and does not change a new store of that name', async () => {
    await using admin = await client()
    await admin.createStore({ name: 'reborn' })
    const page = await openRoute('stores')
    await pressInRow(page, 'reborn', 'Settings')
    await page.getByLabel('Default TTL').fill('5m')
    await admin.dropStore('reborn')
    await page.getByText('This store has been dropped').waitFor()
    await admin.createStore({ name: 'reborn' })
    await page.locator('th', { hasText: 'reborn' }).waitFor()
    expect(await dialogButton('Save', page).isDisabled()).toBe(true)
  })

  it('Drop does not open again for a new store of the same name after a slow response', async () => {
    await using admin = await client()
    await admin.createStore({ name: 'sluggish' })
    const page = await openRoute('stores')
    const { promise: released, resolve: release } = Promise.withResolvers<void>()
    await page.route('**/v1/stores/sluggish', async (route) => {
      const response = await route.fetch()
      await released
      await route.fulfill({ response })
    })
    await pressInRow(page, 'sluggish', 'Drop')
    await confirm(page, 'sluggish', 'Drop store')
    const row = page.locator('th', { hasText: 'sluggish' })
    await row.waitFor({ state: 'detached' })
    release()
    await page.locator('dialog').waitFor({ state: 'detached' })
    await admin.createStore({ name: 'sluggish' })
    await row.waitFor()
    expect(await page.locator('dialog').count()).toBe(0)
  })
}

// Steps of the dashboard's browser test: usage, versions, undo and restores.

import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../../src/sdk/index.ts'
import { eventually } from '../../../../src/testing/eventually.ts'
import { checkAccessibility, client, dialogButton, open, origin, page, paste, token } from './session.ts'

const backupFile = `${import.meta.dirname}/../../../compatibility/fixtures/0.1.0.backup`

export function historySteps(): void {
  it('the Usage page shows the size of each prefix and the load of each token, and the Audit page shows who deleted a prefix', async () => {
    await using sdk = await client()
    await sdk.store('default').set('sized/deep/1', 'x'.repeat(100_000))
    await sdk.store('default').deleteRange({ prefix: '<b>/' })
    const before = page.url()
    onTestFinished(async () => void (await page.goto(before)))
    await page.getByRole('link', { name: 'Usage' }).click()
    await page.getByRole('link', { name: 'sized/', exact: true }).click()
    await page.getByRole('row', { name: 'sized/deep/ 1 97.7 KiB' }).waitFor()
    await page.getByRole('rowheader', { name: 'admin' }).waitFor()
    await page.getByRole('link', { name: 'Audit' }).click()
    await page
      .getByRole('row', { name: 'admin Deleted 0 keys under "<b>/" in default range-delete' })
      .waitFor()
    await page.getByLabel('Action').selectOption('app-update')
    await page.getByText('No entries match.').waitFor()
  })

  it('the Keys and Usage pages open on the largest store, and stay there when another store outgrows it', async () => {
    await using sdk = await client()
    await sdk.createStore({ name: 'photos' })
    await sdk.store('photos').set('album/1', new Uint8Array(900_000))
    const opened = await open(token)
    await opened.getByRole('link', { name: 'Keys' }).click()
    await opened.getByRole('treeitem', { name: /^album/ }).waitFor()
    await opened.getByRole('link', { name: 'Usage' }).click()
    // Without `exact`, the Keys page's link `album/1` would end the wait before the Usage page has opened.
    await opened.getByRole('link', { name: 'album/', exact: true }).waitFor()
    await sdk.store('photos').delete('album/1')
    await opened.locator('option:checked', { hasText: 'photos (0 B)' }).waitFor({ state: 'attached' })
    await opened.close()
    await sdk.dropStore('photos')
  })

  it('the dashboard restores an earlier version of a key, unless another client changes the key while the dialog is open', async () => {
    await using other = await client()
    await other.createStore({ name: 'shop' })
    const store = other.store('shop')
    const { revision } = await store.set('config', 'one <img src=x>', { contentType: 'text/html' })
    await other.updateStore('shop', { history: '1h' })
    await store.set('config', 'two <img src=x>')
    await page.goto(`${origin}/ui#/keys/shop/config`)
    await page.reload()
    const versions = page.getByRole('region', { name: 'Versions' })
    await eventually(async () =>
      expect(await versions.locator('del, ins, b').allTextContents()).toEqual(['admin', 'one', 'two']),
    )
    expect(await page.locator('main img').count()).toBe(0)
    const restore = versions.getByRole('button', { name: `Restore revision ${revision}` })
    await restore.click()
    await dialogButton('Restore').waitFor()
    expect(await store.getText('config')).toBe('two <img src=x>')
    await store.set('config', 'three')
    await page.locator('.code').getByText('three').waitFor()
    await dialogButton('Restore').click()
    await versions.getByText('The key has changed meanwhile. Nothing was saved.').waitFor()
    await dialogButton('Cancel').click()
    await checkAccessibility()
    await restore.click()
    await dialogButton('Restore').click()
    await page.locator('.code').getByText('one <img src=x>').waitFor()
    expect((await store.getEntry('config'))?.contentType).toBe('text/html')
    await versions.getByRole('button', { name: 'Purge earlier values' }).click()
    await page.getByRole('dialog').getByRole('textbox').fill('purge')
    await page.keyboard.press('Enter')
    await eventually(async () => expect(await versions.textContent()).not.toMatch(/two|three|Restore/))
  })

  it("the dashboard's history view undoes no part of a prefix delete after one key has changed, unless the keys are independent", async () => {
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
    await page.getByText('148 keys skipped: written together with a key that stays').waitFor()
    await page.getByText('held back by order/7').first().waitFor()
    await checkAccessibility()
    await page.getByRole('button', { name: 'Close' }).click()
    await page.getByRole('listitem').filter({ hasText: 'deleted by cleanup' }).getByRole('button').click()
    await page.getByLabel('Revert each key by itself').check()
    await page.getByRole('button', { name: 'Show plan' }).click()
    await page.getByRole('button', { name: 'Revert 148 keys' }).click()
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

  it('the dashboard previews the restore of a prefix from a backup file, and then restores those keys', async () => {
    await using other = await client()
    await page.getByRole('button', { name: 'Restore from backup' }).click()
    const dialog = page.getByRole('dialog')
    await dialog.getByLabel('Backup file').setInputFiles(backupFile)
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

  it('a restore from a backup skips a key that another client has written since the plan', async () => {
    await using other = await client()
    const store = other.store('shop')
    await store.set('eu/until', 'seen in the plan')
    await page.getByRole('button', { name: 'Restore from backup' }).click()
    await page.getByLabel('Backup file').setInputFiles(backupFile)
    await page.getByLabel('Store in the backup').fill('carts')
    await page.getByLabel('Keep keys that exist').uncheck()
    await dialogButton('Show plan').click()
    await dialogButton('Restore 2 keys').waitFor()
    await store.set('eu/grüße', 'newer')
    await dialogButton('Restore 2 keys').click()
    await dialogButton('Close').waitFor()
    expect([await store.getText('eu/grüße'), await store.getText('eu/until')]).toEqual(['newer', 'b'])
    await page.getByText('1 key skipped: changed meanwhile').waitFor()
    await dialogButton('Close').click()
  })

  it('the dashboard shows that a key is leased, and keeps the lease when the key is edited', async () => {
    await using other = await client()
    const store = other.store('shop')
    await using lease = await other.lease('1h')
    await store.set('service:a', 'up', { lease })
    await page.goto(`${origin}/ui#/keys/shop/service:a`)
    await page.getByText('with its lease').waitFor()
    await page.getByRole('button', { name: 'Edit' }).click()
    await paste('down')
    await page.getByRole('button', { name: 'Save' }).click()
    await eventually(async () => expect(await store.getText('service:a')).toBe('down'))
    expect((await store.getEntry('service:a'))?.leased).toBe(true)
    // The key expires with this test's lease, so the page must stop reading it.
    await page.goto(`${origin}/ui`)
  })
}

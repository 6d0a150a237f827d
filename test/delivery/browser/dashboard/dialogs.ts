// Tests that a dialog does what it has shown, and overwrites nothing that the user has not seen.

import { readFile } from 'node:fs/promises'
import { expect, it } from 'vitest'
import { eventually } from '../../../../src/testing/eventually.ts'
import {
  checkAccessibility,
  client,
  dialogButton,
  editAndSave,
  holdRequests,
  nodes,
  openRoute,
  pressInRow,
} from './session.ts'

/** Its store `carts` has the keys `eu/grüße`, `eu/until` and `us/1`. */
const backupFile = `${import.meta.dirname}/../../../compatibility/fixtures/0.1.0.backup`

export function dialogTests(): void {
  it('Update token does not bring back access that another admin has removed', async () => {
    await using admin = await client()
    await admin.mintToken({ name: 'carts', stores: [{ store: 'default', prefix: 'cart/' }] })
    const page = await openRoute('tokens')
    await pressInRow(page, 'carts', 'Update')
    await dialogButton('Remove', page).click()
    await page.getByText('revoke it instead').waitFor()
    await dialogButton('Add a grant', page).click()
    await page.getByLabel('Store', { exact: true }).fill('default')
    const narrowed = [{ store: 'default', access: 'read', prefix: 'cart/eu/' }] as const
    await admin.updateToken('carts', { stores: narrowed })
    await dialogButton('Update token', page).click()
    await page.getByText('lacks a grant that is to be removed').waitFor()
    expect((await admin.tokens()).find(({ name }) => name === 'carts')?.grants).toEqual(narrowed)
  })

  it('Update token sends only its edits, so a removal at the same moment stays', async () => {
    await using admin = await client()
    await admin.createStore({ name: 'receipts' })
    await admin.mintToken({ name: 'till', stores: ['default', 'payments'] })
    const page = await openRoute('tokens')
    await page.route('**/v1/tokens/till', async (route) => {
      await admin.updateToken('till', { stores: ['default'] })
      await route.continue()
    })
    await pressInRow(page, 'till', 'Update')
    await dialogButton('Add a grant', page).click()
    await page.getByRole('group', { name: 'Grant 3' }).getByLabel('Store').fill('receipts')
    await page.getByLabel('May create tokens').check()
    await page.getByLabel('Max keys').fill('10')
    await page.getByLabel('Max size').fill('1KiB')
    await dialogButton('Update token', page).click()
    await page.getByRole('row', { name: 'till' }).getByText('10 keys, 1.0 KiB').waitFor()
    expect((await admin.tokens()).find(({ name }) => name === 'till')).toMatchObject({
      principal: { mint: true },
      grants: [{ store: 'default' }, { store: 'receipts' }],
    })
  })

  it('Update token replaces the grants if the cluster cannot change single ones yet', async () => {
    await using admin = await client()
    await admin.mintToken({ name: 'held', stores: ['default', 'payments'] })
    const page = await openRoute('tokens')
    const json = {
      status: 400,
      code: 'invalid-request',
      detail: 'The upgrade has not ended',
      field: 'addStores',
    }
    await page.route(
      '**/v1/tokens/held',
      (route) => route.fulfill({ status: 400, contentType: 'application/problem+json', json }),
      { times: 1 },
    )
    await pressInRow(page, 'held', 'Update')
    await page.getByRole('group', { name: 'Grant 2' }).getByRole('button', { name: 'Remove' }).click()
    await dialogButton('Update token', page).click()
    await page.getByRole('dialog').waitFor({ state: 'detached' })
    expect((await admin.tokens()).find(({ name }) => name === 'held')?.grants).toMatchObject([
      { store: 'default' },
    ])
  })

  it('New token creates a token with a quota', async () => {
    await using admin = await client()
    const page = await openRoute('tokens')
    await page.getByRole('button', { name: 'New token' }).click()
    await page.getByLabel('Name', { exact: true }).fill('tenant')
    await page.getByLabel('Max keys').fill('5')
    await page.getByLabel('Max size').fill('2KiB')
    await dialogButton('Create', page).click()
    await page.getByText('5 keys, 2.0 KiB').waitFor()
    expect((await admin.tokens()).find(({ name }) => name === 'tenant')?.quota).toEqual({
      maxKeys: 5,
      maxBytes: 2048,
    })
  })

  it('Rotate says when the old secret ends', async () => {
    await using admin = await client()
    await admin.mintToken({ name: 'leaked', stores: ['default'] })
    const page = await openRoute('tokens')
    await pressInRow(page, 'leaked', 'Rotate')
    await page.getByLabel('The old secret stays valid for').fill('')
    expect(await page.getByRole('dialog').textContent()).toContain('Its old secret ends at once')
    await page.getByLabel('The old secret stays valid for').fill('1h')
    await dialogButton('Rotate secret', page).click()
    await page.getByText(/valid until \d{4}-\d\d-\d\d /).waitFor()
  })

  it('Settings does not overwrite a setting that another admin has changed, and saves the others', async () => {
    await using admin = await client()
    await admin.createStore({ name: 'orders', history: '1h' })
    const page = await openRoute('stores')
    await pressInRow(page, 'orders', 'Settings')
    await page.getByLabel('Keep history for').fill('2h')
    await admin.updateStore('orders', { history: '30d' })
    await dialogButton('Save', page).click()
    await page.getByText('has changed meanwhile').waitFor()
    await page.getByLabel('Keep history for').fill('1h')
    await page.getByLabel('Default TTL').fill('0s')
    await dialogButton('Save', page).click()
    await page.getByText('at least 1 ms').waitFor()
    await page.getByLabel('Default TTL').fill('5m')
    await dialogButton('Save', page).click()
    await page.getByRole('row', { name: /^orders .* 5m 30d/ }).waitFor()
  })

  it.each([
    { name: 'keeping', keepsKeys: true, submit: 'Restore 1 key' },
    { name: 'overwriting', keepsKeys: false, submit: 'Restore 2 keys' },
  ])('a restore that is $name existing keys skips those deleted since its plan', async (restore) => {
    await using admin = await client()
    await admin.createStore({ name: restore.name })
    const store = admin.store(restore.name)
    await store.restore(await readFile(backupFile), { from: 'carts', prefix: 'eu/' })
    await store.set('eu/grüße', 'differs from the backup')
    const page = await openRoute(`keys/${restore.name}`)
    await page.getByRole('button', { name: 'Restore from backup' }).click()
    await page.getByLabel('Backup file').setInputFiles(backupFile)
    await page.getByLabel('Store in the backup').fill('carts')
    await page.getByLabel('Keep keys that exist').setChecked(restore.keepsKeys)
    await dialogButton('Show plan', page).click()
    await dialogButton(restore.submit, page).waitFor()
    await store.deleteRange({ prefix: 'eu/' })
    await dialogButton(restore.submit, page).click()
    await dialogButton('Close', page).waitFor()
    const entries = await Array.fromAsync(store.entries())
    expect(entries.map(({ key }) => key)).toEqual(['us/1'])
    await page.getByText('2 keys skipped: changed meanwhile').waitFor()
  })

  it('the conflict view shows a change at the end of a long value without scrolling', async () => {
    await using admin = await client()
    const store = admin.store('default')
    const fields = Object.fromEntries(Array.from({ length: 40 }, (_, at) => [`field${at}`, at]))
    await store.setJson('long', fields)
    const page = await editAndSave('long', '{}', () =>
      store.setJson('long', { ...fields, field35: 'theirs' }),
    )
    await page.locator('.versions ins', { hasText: 'theirs' }).waitFor()
    const box = page.locator('.versions pre').first()
    expect(await box.evaluate((pre) => pre.scrollHeight - pre.clientHeight)).toBe(0)
    await checkAccessibility(page)
  })

  it.each([
    [
      'an image',
      new Uint8Array(2048),
      { contentType: 'image/png' },
      /type is now image\/png.*2.0 KiB of image/s,
    ],
    ['only a TTL', 'text', { ttl: '1h' }, /Its text is the same\. It now expires on/],
  ])('the conflict view says that another client has stored %s', async (_, value, options, expected) => {
    await using admin = await client()
    const store = admin.store('default')
    await store.set('note', 'text')
    const page = await editAndSave('note', 'mine', () => store.set('note', value, options))
    expect(await page.locator('.conflict').textContent()).toMatch(expected)
  })

  it('the editor and Replace with file warn before a temporary key comes back for good', async () => {
    await using admin = await client()
    const store = admin.store('default')
    await store.set('brief', 'text', { ttl: '1h' })
    const editing = await editAndSave('brief', 'mine', () => store.delete('brief'))
    await editing.getByText('The key had an expiry, which is gone').waitFor()
    const lease = await admin.lease('1h')
    await store.set('leased', 'text', { lease })
    const page = await openRoute('keys/default/leased')
    await page.getByRole('button', { name: 'Replace with file' }).click()
    await page.locator('input[type=file]').setInputFiles(import.meta.filename)
    await lease.revoke()
    await dialogButton('Replace value', page).click()
    await page.getByText('The key had a lease, which is gone').waitFor()
  })

  it('Delete says what to do if the key has changed meanwhile', async () => {
    await using admin = await client()
    await admin.store('default').set('old/1', 'seen')
    const page = await openRoute('keys/default/old%2F1')
    await page.getByRole('button', { name: 'Delete' }).click()
    await admin.store('default').set('old/1', 'unseen')
    await dialogButton('Delete key', page).click()
    await page.getByText('Nothing was deleted, because the key has changed meanwhile').waitFor()
  })

  it("New key begins in the open key's folder, and stores no file that its input does not show", async () => {
    const page = await openRoute('keys/default/a%2Fb:c')
    await page.getByRole('button', { name: 'New key' }).click()
    expect(await page.getByLabel('Key', { exact: true }).inputValue()).toBe('a/b:')
    await page.getByRole('button', { name: 'File' }).click()
    await page.locator('input[type=file]').setInputFiles(import.meta.filename)
    for (const name of ['Text', 'File', 'Create'])
      await page.getByRole('button', { name, exact: true }).click()
    await page.getByText('Choose a file first').waitFor()
  })

  it('neither Cancel, Escape nor a navigation closes a dialog before its outcome is known', async () => {
    await using admin = await client()
    await admin.mintToken({ name: 'doomed', monitor: true })
    const page = await openRoute('tokens')
    const release = await holdRequests(page, '**/v1/tokens/doomed')
    await pressInRow(page, 'doomed', 'Revoke')
    await page.getByLabel('Type doomed to confirm').fill('doomed')
    await dialogButton('Revoke token', page).click()
    expect(await dialogButton('Cancel', page).isDisabled()).toBe(true)
    for (const _ of [1, 2, 3, 4]) await page.keyboard.press('Escape')
    await page.evaluate(`location.hash = '#/stores'`)
    await admin.revokeToken('doomed')
    release()
    await page.getByRole('dialog').getByRole('alert').waitFor()
    await page.keyboard.press('Escape')
    await page.locator('dialog').waitFor({ state: 'detached' })
  })

  it('Stop ends a backup, whose dialog says what a backup leaves out', async () => {
    const page = await openRoute('stores')
    const release = await holdRequests(page, '**/v1/backup')
    await page.getByRole('button', { name: 'Back up' }).click()
    await page.getByText('It leaves out leased keys').waitFor()
    await dialogButton('Download a backup', page).click()
    await dialogButton('Stop', page).click()
    await page.getByText('The download was stopped').waitFor()
    release()
    await Promise.all([page.waitForEvent('download'), dialogButton('Download a backup', page).click()])
  })

  it('Revert takes a time as the history shows it, and says after Stop that keys may have been written', async () => {
    await using admin = await client()
    await admin.createStore({ name: 'prices', history: '1h' })
    const store = admin.store('prices')
    await store.set('pear', 'right')
    // The history shows whole seconds, so the second write must have a later second.
    const timeOfLastChange = async () =>
      (await Array.fromAsync(store.history({ limit: 1 })))[0]?.time.toString()
    const firstTime = await timeOfLastChange()
    await eventually(async () => {
      await store.set('clock', '')
      expect(await timeOfLastChange()).not.toBe(firstTime)
    })
    await store.set('pear', 'wrong')
    const page = await openRoute('keys/prices')
    await page.getByRole('button', { name: 'History' }).click()
    const time = await page.locator('.history time').first().innerText()
    await page.getByRole('button', { name: 'Revert…' }).click()
    await page.getByRole('dialog').getByLabel('Prefix').fill('pear')
    await page.getByLabel('Back to revision or time').fill(time)
    await dialogButton('Show plan', page).click()
    await dialogButton('Revert 1 key', page).waitFor()
    const release = await holdRequests(page, '**/revert?*')
    await dialogButton('Revert 1 key', page).click()
    await dialogButton('Stop', page).click()
    await page.getByText('Stopped. More keys may have been written').waitFor()
    release()
    await dialogButton('Revert 1 key', page).click()
    await dialogButton('Close', page).waitFor()
    expect(await store.getText('pear')).toBe('right')
  })

  it("a lease's dialog shows its id and all its keys", async () => {
    await using admin = await client()
    await using lease = await admin.lease('1h')
    const entries = Array.from({ length: 14 }, (_, at) => [`worker/${at}`, ''] as const)
    await admin.store('default').setMany(entries, { lease })
    const page = await openRoute('leases')
    await pressInRow(page, lease.id, 'Inspect')
    await page.getByText('14 keys at once, and any that are added').waitFor()
    expect(await page.getByRole('dialog').getByRole('listitem').count()).toBe(14)
    expect(await page.getByRole('dialog').textContent()).toContain(lease.id)
    await checkAccessibility(page)
  })

  it('Remove member counts the voters that are down, and spares a node that has taken the name', async () => {
    const page = await openRoute('members')
    const reportMembers = (changes: Record<string, object>) =>
      page.route('**/v1/cluster', async (route) => {
        const cluster = await (await route.fetch()).json()
        const members = [...cluster.members, { ...cluster.members[0], id: 'n4', self: false }]
        await route.fulfill({
          json: { ...cluster, members: members.map((member) => ({ ...member, ...changes[member.id] })) },
        })
      })
    const down = { role: 'unknown', healthy: false }
    const leader = await nodes.cluster.leader()
    await reportMembers({ [leader]: down })
    await pressInRow(page, 'n4', 'Remove')
    await page
      .getByText('3 voters will be left, but only 2 can vote now, and none of them may fail')
      .waitFor()
    await reportMembers({ n4: { peer: 'another' } })
    await page.getByLabel('Type n4 to confirm').fill('n4')
    await dialogButton('Remove member', page).click()
    await page.getByText('the member n4 has changed meanwhile').waitFor()
    await page.unrouteAll({ behavior: 'ignoreErrors' })
  })
}

// Tests the editor and its dialogs with double clicks, conflicts, lost responses and the keyboard.

import type { Locator, Page } from 'playwright-core'
import { expect, it } from 'vitest'
import { eventually } from '../../../../src/testing/eventually.ts'
import { checkAccessibility, client, dialogButton, editAndSave, openRoute, origin, paste } from './session.ts'

const sixFields = { a: 1, b: 2, c: 3, d: 4, e: 5, f: 6 }

function button(page: Page, name: string | RegExp): Locator {
  return page.getByRole('button', { name, exact: true })
}

/** The second click of a double click, which lands on whatever the first has brought up. */
async function clickAgainOn(target: Locator): Promise<void> {
  await target.hover()
  await target.page().mouse.down({ clickCount: 2 })
  await target.page().mouse.up({ clickCount: 2 })
}

/** Lets the node apply the writes that `act` causes, and loses their responses until the page has given up. */
async function loseResponsesOf(page: Page, act: () => Promise<void>): Promise<void> {
  await page.route('**/keys/**', async (route) => {
    if (route.request().method() === 'GET') return route.continue()
    await route.fetch()
    await route.abort()
  })
  await act()
  await page.getByText('The change may still take effect').waitFor()
  await page.unrouteAll({ behavior: 'wait' })
}

function hasFocus(target: Locator): Promise<void> {
  return target.and(target.page().locator(':focus')).waitFor()
}

export function editingTests(): void {
  it('a double click on Save keeps the edit of a conflict', async () => {
    await using admin = await client()
    const store = admin.store('default')
    await store.setJson('twice', sixFields)
    const page = await editAndSave('twice', '"mine"', () => store.setJson('twice', { ...sixFields, a: 0 }))
    await clickAgainOn(button(page, 'Discard your edit'))
    expect(await page.locator('.conflict ins', { hasText: 'mine' }).count()).toBe(1)
  })

  it('a double click on Replace shows a further change, and does not overwrite it', async () => {
    await using admin = await client()
    const store = admin.store('default')
    await store.set('thrice', 'old')
    const page = await editAndSave('thrice', 'mine', () => store.set('thrice', 'second'))
    await button(page, /^Replace revision/).waitFor()
    const { revision } = await store.set('thrice', 'third')
    await button(page, /^Replace revision/).click()
    await clickAgainOn(button(page, `Replace revision ${revision.toLocaleString('en')} with your edit`))
    await button(page, 'Continue editing').click()
    expect(await store.getText('thrice')).toBe('third')
  })

  it('a double tap counts once, even if the browser does not count the taps', async () => {
    await using admin = await client()
    await admin.store('default').set('tapped', 'old')
    const page = await openRoute('keys/default/tapped')
    await button(page, 'Edit').waitFor()
    await page.evaluate(`for (const target of [document.querySelector('h1'), document.querySelector('button.main')]) {
      target.dispatchEvent(new PointerEvent('pointerdown', { pointerType: 'touch', bubbles: true }))
      target.dispatchEvent(new MouseEvent('click', { detail: 1, bubbles: true, cancelable: true }))
    }`)
    expect(await button(page, 'Edit').count()).toBe(1)
  })

  it('a conflict can be merged by keyboard alone, with the other change in view', async () => {
    await using admin = await client()
    const store = admin.store('default')
    await store.set('merged', 'base')
    const page = await openRoute('keys/default/merged')
    const editor = page.locator('.code.edited textarea')
    const saveByKeyboard = async () => {
      await page.keyboard.press('Escape')
      await page.keyboard.press('Tab')
      await page.keyboard.press('Tab')
      await page.keyboard.press('Enter')
    }
    await button(page, 'Edit').press('Enter')
    for (const theirs of ['second', 'third']) {
      await hasFocus(editor)
      await page.keyboard.press('End')
      await page.keyboard.type('+')
      await store.set('merged', theirs)
      await saveByKeyboard()
      await hasFocus(button(page, 'Continue editing'))
      await page.keyboard.press('Enter')
      await hasFocus(editor)
      await page.locator('.conflict ins', { hasText: theirs }).waitFor()
    }
    await checkAccessibility(page)
    await page.keyboard.type('third')
    await saveByKeyboard()
    await hasFocus(button(page, 'Edit'))
    expect(await store.getText('merged')).toBe('base++third')
  })

  it('the conflict gets the focus after invalid JSON was confirmed', async () => {
    await using admin = await client()
    const store = admin.store('default')
    await store.setJson('invalid', 1)
    const page = await editAndSave('invalid', '{', () => store.setJson('invalid', 2))
    await dialogButton('Save anyway', page).press('Enter')
    await hasFocus(button(page, 'Continue editing'))
  })

  it('New key, Save and Delete do not take their own write for a conflict after a lost response', async () => {
    await using admin = await client()
    const store = admin.store('default')
    const page = await openRoute('keys/default/lost/new')
    await paste('1', page)
    await loseResponsesOf(page, () => button(page, 'Create').click())
    await button(page, 'Create').click()
    await button(page, 'Edit').click()
    await paste('2', page)
    await loseResponsesOf(page, () => button(page, 'Save').click())
    await hasFocus(button(page, 'Save'))
    expect(await store.getText('lost')).toBe('2')
    await paste('3', page)
    await button(page, 'Save').click()
    await page.locator('.code.shown').getByText('3', { exact: true }).first().waitFor()
    await button(page, 'Delete').click()
    await loseResponsesOf(page, () => dialogButton('Delete key', page).click())
    await dialogButton('Delete key', page).click()
    await page.locator('dialog').waitFor({ state: 'detached' })
  })

  it("a save after a lost response spares another client's later change, and does not deny the first save", async () => {
    await using admin = await client()
    const store = admin.store('default')
    await store.set('overtaken', 'old')
    const page = await openRoute('keys/default/overtaken')
    await button(page, 'Edit').click()
    await paste('mine', page)
    await loseResponsesOf(page, () => button(page, 'Save').click())
    await store.set('overtaken', 'theirs')
    await button(page, 'Save').click()
    await page.getByText('Your earlier save got no response, and may have taken effect').waitFor()
    expect(await store.getText('overtaken')).toBe('theirs')
  })

  it('Back goes back one page, also after Keep editing', async () => {
    await using admin = await client()
    await admin.store('default').set('kept', 'old')
    const page = await openRoute('leases')
    await page.getByRole('link', { name: 'Stores' }).click()
    await page.goto(`${origin}/ui#/keys/default/kept`)
    await button(page, 'Edit').click()
    await paste('mine', page)
    for (const choice of ['Keep editing', 'Discard']) {
      await page.evaluate('history.back()')
      await dialogButton(choice, page).click()
      await page.locator('dialog').waitFor({ state: 'detached' })
    }
    await eventually(async () => expect(await page.locator('h1').allTextContents()).toEqual(['Stores']))
  })
}

// One walk through the dashboard, the places where it moves the focus, and a reload of each page that a node serves.

import { Key } from 'selenium-webdriver'
import { afterEach, beforeAll, beforeEach, expect, it, onTestFinished } from 'vitest'
import { eventually } from '../../../../src/testing/eventually.ts'
import {
  admin,
  driver,
  find,
  follower,
  goTo,
  hasFocus,
  inPage,
  loadDashboard,
  logIn,
  openKey,
  pageErrors,
  press,
  resize,
  shows,
  token,
  type,
} from './session.ts'

/** For each page, a text that it shows once it has loaded its data. */
const textByPage = {
  Cluster: 'in 3 stores',
  Keys: 'New key',
  Watch: 'Key prefix',
  Leases: '1 lease',
  Stores: 'files',
  Tokens: 'reader',
  Members: 'follower',
  Usage: 'Writes/s',
  Audit: 'files',
}

const layoutFaults = `() => {
  const overflowing = [...document.querySelectorAll('html, header, main, .card, :has(> table)')].filter(
    ({ scrollWidth, clientWidth }) => scrollWidth > clientWidth,
  )
  const hugeIcons = [...document.querySelectorAll('svg, img:not(.value)')].filter((icon) => {
    const { width, height } = icon.getBoundingClientRect()
    return width > 64 && height > 64
  })
  return [
    ...hugeIcons.map((icon) => 'a huge icon: ' + icon.getAttribute('class')),
    ...overflowing.map(({ localName, className }) => 'an overflow: ' + localName + ' ' + className),
  ]
}`

/** Opens the editor of a key in `shop`, and selects all its text. */
async function edit(key: string): Promise<void> {
  await openKey('shop', key)
  await press('Edit')
  await eventually('the editor', () =>
    inPage<boolean>(`() => document.activeElement.matches('.edited textarea')`),
  )
  await driver.actions().keyDown(Key.CONTROL).sendKeys('a').keyUp(Key.CONTROL).perform()
}

export function walkTests(): void {
  beforeAll(async () => {
    await admin.store('shop').set('online', 'yes', { lease: await admin.lease('5m') })
    await logIn(token)
  })
  afterEach(async () => expect(await pageErrors()).toEqual([]))

  it.each([1280, 500])(
    'shows every page without an overflow or a huge icon, %i pixels wide',
    async (width) => {
      await resize(width)
      onTestFinished(() => resize(1280))
      for (const [page, text] of Object.entries(textByPage)) {
        await press(page)
        await find(`//nav/a[@aria-current][.="${page}"]`)
        await shows(text)
        // Charts follow a new width only in a later frame.
        await eventually(async () => expect(await inPage(layoutFaults), page).toEqual([]), { seconds: 5 })
      }
    },
  )

  it('saves an edit, and shows the change of another client', async () => {
    const store = admin.store('shop')
    await store.set('fruit', 'apple')
    await edit('fruit')
    await type('pear')
    await press('Save')
    await hasFocus('Edit')
    expect(await store.getText('fruit')).toBe('pear')
    await store.set('fruit', 'quince')
    await shows('quince')
  })

  it('shows a change on the Watch page', async () => {
    await goTo('watch', 'shop')
    await shows('Watching,')
    await admin.store('shop').increment('visits')
    await shows('visits')
  })

  it('saves all of a JSON text whose string has 1.5 million escapes', async () => {
    const store = admin.store('shop')
    await store.setJson('site', { name: 'shop' })
    await edit('site')
    const text = JSON.stringify({ name: 'shop', terms: '\n'.repeat(1_500_000), isOpen: true })
    const paste = `(text) => {
      const event = new Event('paste', { bubbles: true, cancelable: true })
      document.activeElement.dispatchEvent(Object.assign(event, { clipboardData: { getData: () => text } }))
    }`
    await inPage(paste, text)
    await press('Save')
    await find('//button[.="Edit"]')
    const stored = await store.getText('site')
    expect([stored?.length, stored === text]).toEqual([text.length, true])
  })
}

export function focusTests(): void {
  beforeEach(() => logIn(token))

  it('is in the token field at login, also after a wrong token', async () => {
    await loadDashboard()
    await hasFocus('Token')
    await type('wrong', Key.ENTER)
    await find('//*[@role="alert"]')
    await type(token, Key.ENTER)
    await shows('Log out')
  })

  it('is at the end of the name of a new key, and before its buttons after Create', async () => {
    await goTo('keys', 'shop', 'notes/', '')
    await press('New key')
    await hasFocus('Key')
    await type('first')
    await press('Text')
    await press('Create')
    await find('//h1[.="notes/first"]')
    await eventually('the panel', () => inPage<boolean>(`() => document.activeElement.matches('.detail')`))
    await type(Key.TAB)
    await hasFocus('Edit')
  })

  it('is on Copy after a token is created, and on New token after Done', async () => {
    await press('Tokens')
    await press('New token')
    await hasFocus('Name')
    // Create fails until the dialog has loaded the stores.
    await find('//dialog//option[contains(., "shop")]')
    await type('checkout', Key.ENTER)
    await hasFocus('Copy')
    await press('Done')
    await hasFocus('New token')
  })

  it('is on Cancel after Show plan, and on Close after the revert', async () => {
    const { revision } = await admin.store('shop').set('prices/pear', '1')
    await admin.store('shop').set('prices/pear', '2')
    await goTo('keys', 'shop', 'prices/', '')
    await press('History')
    await press('Revert…')
    await hasFocus('Prefix')
    await type(Key.TAB, String(revision))
    await press('Show plan')
    await hasFocus('Cancel')
    await type(Key.TAB, Key.ENTER)
    await hasFocus('Close')
  })
}

export function reloadTests(): void {
  it.each([
    ['/docs', '/v1/stores'],
    ['/docs/', '/v1/stores'],
    ['/ui', 'Log in'],
    ['/', 'Log in'],
  ])('shows %s, also after a reload and on a second visit', async (path, text) => {
    await driver.get(`${follower}/ui/icon.svg`)
    await inPage('() => sessionStorage.clear()')
    const visit = () => driver.get(`${follower}${path}`)
    for (const load of [visit, () => driver.navigate().refresh(), visit]) {
      await load()
      await shows(text)
    }
  })
}

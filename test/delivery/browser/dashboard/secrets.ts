// Tests that a new secret stays until Done or the end of its login, that no tab can make a call after Log out, and
// that no secret enters a URL.

import { expect, it, onTestFinished } from 'vitest'
import { createLoginLink, revokeLoginLink } from '../../../../src/cli/dev/login-link.ts'
import { connect } from '../../../../src/sdk/index.ts'
import { eventually } from '../../../../src/testing/eventually.ts'
import { ask } from '../../../support/http-client.ts'
import { startProxy } from './proxy.ts'
import {
  begin,
  elementAt,
  fill,
  press,
  type Setup,
  shownSecrets,
  shows,
  showsLoginForm,
  waitFor,
} from './tab.ts'

export function secretTests(setup: Setup): void {
  it.each(['arrives', 'is lost'])(
    'the tab goes on with the new secret of its own token, without an overlap, if the response %s',
    async (response) => {
      const { name, secret, proxy, tab, tokenNameOf, rotateOwnToken } = await begin(setup)
      if (response === 'is lost') proxy.fault = { type: 'drop-response', path: /rotate/ }
      await rotateOwnToken()
      await shows(tab, `The secret of ${name}`)
      const [newSecret] = await shownSecrets(tab)
      await expect(tokenNameOf(secret)).rejects.toMatchObject({ code: 'unauthenticated' })
      expect(await tokenNameOf(newSecret)).toBe(name)
      await press(tab, 'Stores')
      await shows(tab, 'Default TTL')
      expect(await shownSecrets(tab)).toEqual([newSecret])
      expect(proxy.requests.join()).not.toContain('trv_')
    },
  )

  it('a new secret outlasts a reload that comes before the response, and the tab goes on with it', async () => {
    const { name, secret, proxy, tab, tokenNameOf, rotateOwnToken } = await begin(setup)
    proxy.fault = { type: 'hold-response', path: /rotate/ }
    await rotateOwnToken()
    await eventually(() => expect(tokenNameOf(secret)).rejects.toThrow())
    await tab.reload()
    await shows(tab, `The secret of ${name}`)
    await shows(tab, 'Log out')
    expect(await tokenNameOf((await shownSecrets(tab))[0])).toBe(name)
  })

  it.each(['is revoked', 'is revoked while the tab is away', 'gives way to another'])(
    'a new secret ends with its login, whose token %s',
    async (end) => {
      const { admin, name, proxy, tab, createToken } = await begin(setup)
      const monitor = await admin.mintToken({ name: `${name}-monitor`, monitor: true })
      await createToken(`${name}-1`)
      await shows(tab, `The secret of ${name}-1`)
      const [secret] = await shownSecrets(tab)
      if (end === 'gives way to another') await tab.goto(`${proxy.url}/ui#token=${monitor.secret}`)
      else {
        if (end.endsWith('away')) await tab.goto(`${proxy.url}/ui/icon.svg`)
        await admin.revokeToken(name)
        if (end.endsWith('away')) await tab.back()
        await showsLoginForm(tab)
        expect(await shownSecrets(tab)).toEqual([])
        // The test's end revokes a token of this name.
        await admin.mintToken({ name, monitor: true })
        await fill(tab, 'Token', monitor.secret)
        await press(tab, 'Log in')
      }
      await waitFor(tab, `//*[@class="who"]/span[.="${name}-monitor"]`)
      expect(await shownSecrets(tab)).toEqual([])
      expect(await tab.evaluate('JSON.stringify(sessionStorage)')).not.toContain(secret)
    },
  )

  it('new secrets outlast another page, a reload and a further secret, until Done or Log out', async () => {
    const { name, tab, createToken, tokenNameOf } = await begin(setup)
    await createToken(`${name}-1`)
    await shows(tab, `The secret of ${name}-1`)
    const [first] = await shownSecrets(tab)
    await press(tab, 'Stores')
    await shows(tab, 'Default TTL')
    await tab.reload()
    await press(tab, 'Tokens')
    await createToken(`${name}-2`)
    await shows(tab, `The secret of ${name}-2`)
    // A refused request leaves no secret behind.
    await createToken(`${name}-2`)
    await shows(tab, 'already exists')
    await press(tab, 'Cancel')
    expect(await Promise.all((await shownSecrets(tab)).map(tokenNameOf))).toEqual([`${name}-2`, `${name}-1`])
    await press(tab, 'Done')
    expect(await shownSecrets(tab)).toEqual([first])
    await press(tab, 'Log out')
    await showsLoginForm(tab)
    expect(await shownSecrets(tab)).toEqual([])
    expect(await tab.evaluate('JSON.stringify([localStorage, sessionStorage])')).not.toContain('trv_')
  })

  it('Log out reaches a tab that shows another page, and takes its new secret', async () => {
    const { name, proxy, tab, openSecondTab, createToken } = await begin(setup)
    await createToken(`${name}-1`)
    await shows(tab, `The secret of ${name}-1`)
    const second = await openSecondTab('cluster')
    expect(await tab.evaluate('JSON.stringify(localStorage)')).not.toContain('trv_')
    await tab.goto(`${proxy.url}/ui/icon.svg`)
    await press(second, 'Log out')
    await showsLoginForm(second)
    await tab.back()
    await showsLoginForm(tab)
    expect(await shownSecrets(tab)).toEqual([])
    expect(await tab.evaluate('JSON.stringify(sessionStorage)')).not.toContain('trv_')
  })

  it('after Log out, a tab with an unsaved edit keeps the edit, and sends nothing', async () => {
    const { admin, name, proxy, tab, openSecondTab } = await begin(setup)
    const store = admin.store('default')
    await store.set(name, 'text')
    const second = await openSecondTab(`keys/default/${name}`)
    await press(second, 'Edit')
    await fill(second, 'New TTL', '1h')
    await press(tab, 'Log out')
    await shows(second, 'Your edit is not saved')
    const requestCount = proxy.requests.length
    await press(second, 'Save')
    await waitFor(second, '//form/p[@role="alert"][.="You have logged out."]')
    expect(proxy.requests.slice(requestCount).filter((request) => !request.startsWith('GET'))).toEqual([])
    expect((await store.getEntry(name))?.expires).toBeUndefined()
    await press(second, 'Log in again')
    await press(second, 'Discard')
    await showsLoginForm(second)
  })

  it('"Open at" links to the same page in a new tab, without the secret', async () => {
    const { proxy, tab } = await begin(setup)
    await waitFor(tab, '//*[contains(@class, "health-badge")]')
    proxy.fault = { type: 'refuse', path: /v1/ }
    const xpath = '//*[@class="banner"]/*[starts-with(., "Open at")]'
    await waitFor(tab, xpath)
    const link = await tab.evaluate(`[${elementAt(xpath)}.href, ${elementAt(xpath)}.target]`)
    expect(link).toEqual([expect.stringMatching(/^http:\/\/[^/]+\/ui#\/tokens$/), '_blank'])
  })
}

/** Starts a proxy, and makes a login link as `trivet dev` does. */
async function beginWithLink({ newTab, nodeUrl, adminToken, proxy: proxyOptions }: Setup) {
  const admin = connect({ endpoints: [nodeUrl()], token: adminToken, timeout: '15s' })
  onTestFinished(() => admin.close())
  const proxy = await startProxy(nodeUrl(), proxyOptions)
  const link = await createLoginLink(admin, proxy.url)
  onTestFinished(() => revokeLoginLink(admin))
  const isLinkValid = async (): Promise<boolean> =>
    (await ask(nodeUrl(), 'GET', '/v1/me', { token: link.replace(/.*=/, '') })).status === 200
  return { admin, proxy, link, isLinkValid, tab: await newTab() }
}

export function loginLinkTests(setup: Setup): void {
  it.each(['arrives', 'is lost'])(
    "dev's login link works once, and its login outlasts a reload, if the response %s",
    async (response) => {
      const { proxy, link, isLinkValid, tab } = await beginWithLink(setup)
      if (response === 'is lost') proxy.fault = { type: 'drop-response', path: /rotate/ }
      await tab.goto(link)
      await shows(tab, 'Log out')
      expect([await isLinkValid(), await tab.evaluate('location.href')]).toEqual([
        false,
        expect.not.stringContaining('trv_'),
      ])
      await tab.reload()
      await press(tab, 'Tokens')
      await shows(tab, 'New token')
      await press(tab, 'Log out')
      await showsLoginForm(tab)
      await tab.goto(link)
      await shows(tab, 'This link works only once')
      expect(await tab.evaluate('JSON.stringify([localStorage, sessionStorage])')).not.toContain('trv_')
    },
  )

  it.each(['hold-response', 'refuse'] as const)(
    "dev's login link outlasts a reload during the fault %s",
    async (type) => {
      const { proxy, link, isLinkValid, tab } = await beginWithLink(setup)
      proxy.fault = { type, path: /rotate/ }
      await tab.goto(link)
      if (type === 'refuse') await shows(tab, 'Reload the page to try the link again')
      await eventually(async () => expect(await isLinkValid()).toBe(type === 'refuse'))
      delete proxy.fault
      await tab.reload()
      await shows(tab, 'Log out')
      expect(await isLinkValid()).toBe(false)
    },
  )

  it("dev's login link joins the login of its browser when it is opened again, and the next link replaces that", async () => {
    const { admin, proxy, link, tab } = await beginWithLink(setup)
    await tab.goto(link)
    await shows(tab, 'Log out')
    const second = await setup.newTab()
    await second.goto(link)
    await shows(second, 'Log out')
    const holdsLink = () => tab.evaluate<boolean>('JSON.stringify(sessionStorage).includes("nextSecret")')
    await tab.goto(link)
    await eventually(async () => expect(await holdsLink()).toBe(false))
    await press(tab, 'Stores')
    await shows(tab, 'Default TTL')
    await revokeLoginLink(admin)
    const nextLink = await createLoginLink(admin, proxy.url)
    await showsLoginForm(tab)
    await tab.goto(nextLink)
    await shows(tab, 'Log out')
  })
}

/** For a browser that blocks `localStorage`. */
export function blockedStorageTest(setup: Setup): void {
  it('without localStorage, the user can log in and out', async () => {
    const { tab } = await begin(setup)
    await expect(tab.evaluate('localStorage.length')).rejects.toThrow()
    await shows(tab, 'New token')
    await press(tab, 'Log out')
    await showsLoginForm(tab)
  })
}

/** For a browser that blocks `localStorage`, but lets its tabs send messages to each other. */
export function logoutByMessageTest(setup: Setup): void {
  it('without localStorage, Log out reaches a running and an absent tab', async () => {
    const { proxy, tab, openSecondTab } = await begin(setup)
    const running = await openSecondTab('stores')
    const absent = await openSecondTab('stores')
    await absent.goto(`${proxy.url}/ui/icon.svg`)
    await press(tab, 'Log out')
    await showsLoginForm(tab)
    await shows(running, 'You have logged out in another tab')
    await absent.back()
    await showsLoginForm(absent)
  })
}

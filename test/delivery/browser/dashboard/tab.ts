// What a user does in a tab of the dashboard. It acts through scripts in the page, so that Playwright and WebDriver
// can both run it.

import { randomUUID } from 'node:crypto'
import { expect, onTestFinished } from 'vitest'
import { type Client, connect } from '../../../../src/sdk/index.ts'
import { eventually } from '../../../../src/testing/eventually.ts'
import { type ProxyOptions, startProxy } from './proxy.ts'

export type Tab = {
  goto(url: string): Promise<unknown>
  back(): Promise<unknown>
  reload(): Promise<unknown>
  evaluate<Result>(expression: string): Promise<Result>
  /** Clicks twice with the mouse, at a point of the viewport. */
  doubleClick(point: { readonly x: number; readonly y: number }): Promise<unknown>
}

export type Setup = {
  /** Opens an empty tab, which closes at the end of the test. The tabs of one test share their storage. */
  readonly newTab: () => Promise<Tab>
  readonly nodeUrl: () => string
  readonly adminToken: string
  readonly proxy: ProxyOptions
}

export function shows(tab: Tab, text: string): Promise<void> {
  return eventually(async () => expect(await tab.evaluate('document.body.innerText')).toContain(text), {
    seconds: 20,
  })
}

export function elementAt(xpath: string): string {
  return `document.evaluate(${JSON.stringify(xpath)}, document).iterateNext()`
}

/** Runs `action` on `found`, which is the element that the XPath selects, as soon as that exists. */
function act(tab: Tab, xpath: string, action: string): Promise<void> {
  return eventually(async () => void (await tab.evaluate(`((found) => ${action})(${elementAt(xpath)})`)), {
    seconds: 20,
  })
}

export function waitFor(tab: Tab, xpath: string): Promise<void> {
  return act(tab, xpath, 'found.id')
}

export function press(tab: Tab, label: string, within = ''): Promise<void> {
  return act(tab, `${within}//*[self::button or self::a][not(@disabled)][.="${label}"]`, 'found.click()')
}

export function fill(tab: Tab, label: string, text: string): Promise<void> {
  const action = `(found.value = ${JSON.stringify(text)}, found.dispatchEvent(new Event('input', { bubbles: true })))`
  return act(tab, `//label[starts-with(., "${label}")]/input`, action)
}

export function shownSecrets(tab: Tab): Promise<readonly string[]> {
  return tab.evaluate(`[...document.querySelectorAll('.secret code')].map((code) => code.textContent)`)
}

export function showsLoginForm(tab: Tab): Promise<void> {
  return waitFor(tab, '//input[@type="password"]')
}

/** Starts a proxy, and logs in with a new admin token in a first tab. */
export async function begin({ newTab, nodeUrl, adminToken, proxy: proxyOptions }: Setup) {
  const clientOf = (token: string): Client => {
    const client = connect({ endpoints: [nodeUrl()], token, timeout: '15s' })
    onTestFinished(() => client.close())
    return client
  }
  const admin = clientOf(adminToken)
  const name = `operator-${randomUUID().slice(0, 8)}`
  const { secret } = await admin.mintToken({ name, admin: true })
  onTestFinished(() => admin.revokeToken(name))
  const proxy = await startProxy(nodeUrl(), proxyOptions)
  const openTab = async (route: string, { usesForm }: { readonly usesForm: boolean }): Promise<Tab> => {
    const tab = await newTab()
    await tab.goto(`${proxy.url}/ui#/${route}`)
    if (usesForm) {
      await fill(tab, 'Token', secret)
      await press(tab, 'Log in')
    }
    await shows(tab, 'Log out')
    return tab
  }
  const tab = await openTab('tokens', { usesForm: true })
  return {
    admin,
    name,
    secret,
    proxy,
    tab,
    /** Under a sub-path, the tabs do not share their token. */
    openSecondTab: (route: string) => openTab(route, { usesForm: proxyOptions.subPath !== undefined }),
    tokenNameOf: async (ofSecret = '') => (await clientOf(ofSecret).me()).principal.name,
    async rotateOwnToken(): Promise<void> {
      await press(tab, 'Rotate', `//tr[th[contains(., "${name}")]]`)
      await fill(tab, 'The old secret stays valid for', '')
      await press(tab, 'Rotate secret')
    },
    async createToken(newName: string): Promise<void> {
      await press(tab, 'New token')
      await fill(tab, 'Name', newName)
      await press(tab, 'Cluster status')
      await press(tab, 'Create')
    },
  }
}

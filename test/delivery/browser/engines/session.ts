// The cluster, the site and the browser that the tests of one engine share, and what a user does in a page.

import { By, type WebDriver, type WebElement } from 'selenium-webdriver'
import { expect, onTestFinished } from 'vitest'
import { keyLabel } from '../../../../src/dashboard/key-label.ts'
import { type Client, connect } from '../../../../src/sdk/index.ts'
import { hashSecret } from '../../../../src/service/tokens.ts'
import { eventually } from '../../../../src/testing/eventually.ts'
import { TestIssuer } from '../../../support/jwt-issuer.ts'
import { startRestCluster } from '../../../support/rest-cluster.ts'
import type { Tab } from '../dashboard/tab.ts'
import { type Site, startSite } from '../site.ts'
import { type BrowserOptions, type Engine, startBrowser } from './browser.ts'

export const token = 'the-secret-of-the-admin-0123456789'
/** This token may only read the store `files`. */
export const readerToken = 'the-secret-of-the-reader-0123456789'
export const maxFileBytes = 1024 * 1024

export let driver: WebDriver
export let downloads: string
export let site: Site
export let issuer: TestIssuer
export let admin: Client
export let endpoints: readonly string[]
/** The URL of a node that is not the leader. */
export let follower: string

/** Resolves with the function that stops everything. */
export async function start(engine: Engine, options?: BrowserOptions): Promise<() => Promise<void>> {
  await using stack = new AsyncDisposableStack()
  site = stack.use(await startSite())
  issuer = stack.use(await TestIssuer.start())
  const users = { store: 'shop', access: 'read-write', prefix: 'users/' } as const
  const rule = issuer.rule('users', { grants: [{ ...users, prefix: 'users/{sub}/' }] })
  const reader = { type: 'component', grants: [{ store: 'files', access: 'read' }] } as const
  const nodes = await startRestCluster({
    seed: 13,
    api: { origins: [site.origin], logins: [rule] },
    bootstrapRecord: {
      valueBytes: 4 * 1024 * 1024,
      stores: [{ name: 'default' }, { name: 'shop', history: 3_600_000 }],
      tokens: [
        { name: 'admin', hash: hashSecret(token), principal: { type: 'admin' } },
        { name: 'reader', hash: hashSecret(readerToken), principal: reader },
        {
          name: 'users',
          hash: hashSecret('unused'),
          principal: { type: 'component', grants: [users], mint: true },
        },
      ],
    },
  })
  stack.use(nodes)
  endpoints = nodes.apis.map(({ address }) => address.url)
  const leader = await nodes.cluster.leader()
  follower = endpoints[nodes.cluster.ids.findIndex((id) => id !== leader)] ?? ''
  admin = stack.use(connect({ endpoints, token, timeout: '15s' }))
  await admin.createStore({ name: 'files', maxValueBytes: maxFileBytes, history: '1h' })
  const browser = stack.use(await startBrowser(engine, options))
  driver = browser.driver
  downloads = browser.downloads
  await resize(1280)
  const started = stack.move()
  return () => started.disposeAsync()
}

/**
 * Calls a function in the page, and resolves with its result. The function is given as text, because the
 * tests are compiled without the types of the DOM.
 */
export async function inPage<Result>(code: string, ...args: readonly unknown[]): Promise<Result> {
  const { result, failure } = await driver.executeAsyncScript<{ result: Result; failure?: string }>(
    `const [args, done] = arguments
    Promise.resolve().then(() => (${code})(...args)).then(
      (result) => done({ result }),
      (error) => done({ failure: error + '\\n' + error.stack }),
    )`,
    args,
  )
  if (failure !== undefined) throw new Error(failure)
  return result
}

/** Opens a tab until the end of the test. */
export async function newTab(): Promise<Tab> {
  const previousHandle = await driver.getWindowHandle()
  await driver.switchTo().newWindow('tab')
  const handle = await driver.getWindowHandle()
  onTestFinished(async () => {
    await driver.switchTo().window(handle)
    await driver.close()
    await driver.switchTo().window(previousHandle)
  })
  return currentTab()
}

/** WebDriver has one current tab, so each action of the result first selects this one. */
export async function currentTab(): Promise<Tab> {
  const handle = await driver.getWindowHandle()
  const inTab = <Result>(action: () => Promise<Result>) => driver.switchTo().window(handle).then(action)
  return {
    goto: (url) => inTab(() => driver.get(url)),
    back: () => inTab(() => driver.navigate().back()),
    reload: () => inTab(() => driver.navigate().refresh()),
    evaluate: (expression) => inTab(() => driver.executeScript(`return ${expression}`)),
    doubleClick: (point) =>
      inTab(() =>
        driver
          .actions()
          .move({ ...point, duration: 0 })
          .doubleClick()
          .perform(),
      ),
  }
}

export async function resize(width: number): Promise<void> {
  await driver.manage().window().setRect({ width, height: 900 })
  await eventually(async () => expect(await inPage('() => innerWidth')).toBeCloseTo(width, -2))
}

export function find(xpath: string): Promise<WebElement> {
  return eventually(xpath, async () => (await driver.findElements(By.xpath(xpath)))[0], 20, 50)
}

/** Clicks the button or link whose text begins with `label`. It tries again while a dialog is still opening. */
export function press(label: string): Promise<void> {
  const xpath = `//*[self::button or self::a][not(@disabled)][starts-with(normalize-space(), "${label}")]`
  return eventually(() => driver.findElement(By.xpath(xpath)).click(), { seconds: 20 })
}

/** Types into whatever has the focus. */
export function type(...keys: readonly string[]): Promise<void> {
  return driver
    .actions()
    .sendKeys(...keys)
    .perform()
}

export function shows(text: string): Promise<void> {
  return eventually(async () => expect(await inPage('() => document.body.innerText')).toContain(text))
}

/** Waits until the element with the focus has this label or text. */
export function hasFocus(label: string): Promise<void> {
  const code = '() => (document.activeElement.labels?.[0] ?? document.activeElement).textContent.trim()'
  return eventually(async () => expect(await inPage(code)).toBe(label), { seconds: 10 })
}

/** Loads the dashboard's login form, and from then on collects the page's errors for `pageErrors`. */
export async function loadDashboard(): Promise<void> {
  await driver.get(`${follower}/ui/icon.svg`)
  await inPage('() => sessionStorage.clear()')
  await driver.get(`${follower}/ui`)
  // WebDriver has no access to the console that works in all engines.
  await inPage(`() => {
    const errors = (window.errors = [])
    console.error = (...parts) => errors.push(parts.join(' '))
    addEventListener('error', ({ message, target }) => errors.push(message ?? target.outerHTML), true)
    addEventListener('unhandledrejection', ({ reason }) => errors.push(String(reason)))
    addEventListener('securitypolicyviolation', ({ violatedDirective }) => errors.push(violatedDirective))
  }`)
}

/** The errors since the last call. */
export function pageErrors(): Promise<readonly string[]> {
  return inPage('() => window.errors.splice(0)')
}

export async function logIn(secret: string): Promise<void> {
  await loadDashboard()
  await shows('Log in')
  await (await find('//input[@type="password"]')).sendKeys(secret)
  await press('Log in')
  await shows('Log out')
}

export function goTo(...urlParts: readonly string[]): Promise<void> {
  return inPage('(hash) => void (location.hash = hash)', `#/${urlParts.map(encodeURIComponent).join('/')}`)
}

export async function openKey(store: string, key: string): Promise<void> {
  await goTo('keys', store, key)
  const title = `() => document.querySelector('.detail h1')?.textContent`
  await eventually(async () => expect(await inPage(title)).toBe(keyLabel(key)))
}

// The cluster, the browser and the page that all steps of the dashboard's browser test share.

import { createHash } from 'node:crypto'
import axe from 'axe-core'
import {
  type Browser,
  type BrowserContext,
  type BrowserContextOptions,
  chromium,
  type Page,
} from 'playwright-core'
import { expect, onTestFinished } from 'vitest'
import { connect } from '../../../../src/sdk/index.ts'
import { type RestCluster, startRestCluster } from '../../../support/rest-cluster.ts'
import type { Setup } from './tab.ts'

/** The Chromium executable. The default is the path of Debian's package. */
const executablePath = process.env['TRIVET_CHROMIUM'] ?? '/usr/bin/chromium'

export const token = 'the-secret-of-the-admin-0123456789'

export const bootstrapRecord = {
  valueBytes: 1024 * 1024,
  stores: [{ name: 'default' }],
  tokens: [
    {
      name: 'admin',
      hash: createHash('sha256').update(token).digest('base64url'),
      principal: { type: 'admin' },
    },
  ],
} as const

/** A name for 127.0.0.1 that browsers do not trust like loopback, so that they treat it as plain HTTP. */
const insecureHost = 'trivet.test'

export const size = { width: 1280, height: 900 }

export let nodes: RestCluster
let browser: Browser
export let page: Page
/** The URL of the node whose dashboard is open. That node is not the leader. */
export let origin = ''
/**
 * All requests of the pages, each with the node that served the page. `complaints` has the messages on the
 * browser's console.
 */
export const asked: { readonly url: string; readonly from: string }[] = []
export const complaints: string[] = []

export async function start(): Promise<void> {
  await import('../../../../scripts/build-dashboard.ts')
  nodes = await startRestCluster({ seed: 12, bootstrapRecord })
  const leader = await nodes.cluster.leader()
  const follower = nodes.cluster.ids.findIndex((id) => id !== leader)
  origin = nodes.apis[follower]?.address.url ?? ''
  const rules = `MAP ${insecureHost} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost`
  const args = ['--no-sandbox', `--host-resolver-rules=${rules}`]
  browser = await chromium.launch({ executablePath, args })
}

export async function openSharedPage(): Promise<void> {
  page = await open(token)
}

export async function stop(): Promise<void> {
  await browser.close()
  await nodes[Symbol.asyncDispose]()
}

/** Opens the dashboard in a new browser context, so that it shares no login with other pages. */
export async function open(secret: string, at = origin, options: BrowserContextOptions = {}): Promise<Page> {
  const context = await browser.newContext({
    viewport: size,
    permissions: ['clipboard-read'],
    timezoneId: 'Asia/Tokyo',
    ...options,
  })
  context.setDefaultTimeout(15_000)
  context.on('request', (request) => asked.push({ url: request.url(), from: at }))
  context.on('console', (message) => complaints.push(`${message.text()} ${message.location().url}`))
  context.on('weberror', (error) => complaints.push(error.error().message))
  const opened = await context.newPage()
  await opened.goto(`${at}/ui#token=${secret}`)
  return opened
}

/** Like `open`, for a page such as `keys/default`, which closes at the end of the test. */
export async function openRoute(
  route: string,
  secret = token,
  options?: BrowserContextOptions,
): Promise<Page> {
  const opened = await open(secret, origin, options)
  onTestFinished(() => opened.context().close())
  await opened.getByRole('navigation').waitFor()
  await opened.goto(`${origin}/ui#/${route}`)
  return opened
}

/** Delays the page's requests for these URLs until the returned function is called. */
export async function holdRequests(of: Page, urls: string): Promise<() => void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  await of.route(urls, (route) => promise.then(() => route.continue()))
  return resolve
}

/** Lets the tests of secrets run over plain HTTP. `initScript` runs in each page before the dashboard. */
export function secretsSetup(initScript = ''): Setup {
  let context: BrowserContext | undefined
  const newTab: Setup['newTab'] = async () => {
    context ??= await browser.newContext({ viewport: size })
    const tab = await context.newPage()
    onTestFinished(() => tab.close())
    await tab.addInitScript(initScript)
    return {
      goto: (url) => tab.goto(url),
      back: () => tab.goBack(),
      reload: () => tab.reload(),
      evaluate: (expression) => tab.evaluate(expression),
      doubleClick: ({ x, y }) => tab.mouse.dblclick(x, y),
    }
  }
  return { newTab, nodeUrl: () => origin, adminToken: token, proxy: { host: insecureHost } }
}

/** Replaces the text in the editor, as pasting does. */
export async function paste(text: string, into = page): Promise<void> {
  await into.locator('.code.edited textarea').press('ControlOrMeta+a')
  await into.keyboard.insertText(text)
}

export function dialogButton(name: string, of = page) {
  return of.getByRole('dialog').getByRole('button', { name, exact: true })
}

export function pressInRow(page: Page, row: string, label: string): Promise<void> {
  return page.getByRole('row', { name: row }).getByRole('button', { name: label }).click()
}

export async function editAndSave(
  key: string,
  text: string,
  meanwhile: () => Promise<unknown>,
): Promise<Page> {
  const page = await openRoute(`keys/default/${key}`)
  await page.getByRole('button', { name: 'Edit' }).click()
  await paste(text, page)
  await meanwhile()
  await page.getByRole('button', { name: 'Save' }).click()
  return page
}

/** Fails on any serious or critical accessibility violation that axe-core finds in light or dark mode. */
export async function checkAccessibility(checked = page): Promise<void> {
  if (!(await checked.evaluate(() => 'axe' in globalThis))) await checked.evaluate(axe.source)
  for (const colorScheme of ['dark', 'light'] as const) {
    await checked.emulateMedia({ colorScheme })
    const { violations } = await checked.evaluate(
      (options) => (Reflect.get(globalThis, 'axe') as typeof axe).run(options),
      // Dark mode checks only the colour rules, because the two modes differ only in colours.
      {
        preload: false,
        resultTypes: ['violations'],
        ...(colorScheme === 'dark' && { runOnly: ['color-contrast', 'link-in-text-block'] }),
      } satisfies axe.RunOptions,
    )
    const faults = violations
      .filter(({ impact }) => impact === 'serious' || impact === 'critical')
      .flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`))
    expect.soft(faults, `${checked.url()} in ${colorScheme}`).toEqual([])
  }
}

export async function client() {
  return connect({ endpoints: nodes.apis.map(({ address }) => address.url), token, timeout: '15s' })
}

/**
 * Waits until the Cluster page says "Healthy", or has no other finding than slowness. A starved machine really
 * is slow, and the page reports slow requests for a minute, which is longer than a step may wait.
 */
export async function waitUntilHealthy(shown: Page): Promise<void> {
  const slowness = '[data-problem$="-slow"]'
  const onlySlow = shown
    .locator(`.health:has(${slowness})`)
    .filter({ hasNot: shown.locator(`[data-problem]:not(${slowness})`) })
    .getByRole('heading', { name: 'Needs attention' })
  await shown.getByRole('heading', { name: 'Healthy' }).or(onlySlow).waitFor()
}

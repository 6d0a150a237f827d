// The cluster, the browser and the page that all steps of the dashboard's browser test share.

import { createHash } from 'node:crypto'
import axe from 'axe-core'
import { type Browser, chromium, type Page } from 'playwright-core'
import { expect } from 'vitest'
import { connect } from '../../../../src/sdk/index.ts'
import { type RestCluster, startRestCluster } from '../../../support/rest-cluster.ts'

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
  const args = ['--no-sandbox', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost']
  browser = await chromium.launch({ executablePath, args })
  page = await open(token)
}

export async function stop(): Promise<void> {
  await browser.close()
  await nodes[Symbol.asyncDispose]()
}

/** Opens the dashboard in a new browser context, so that it shares no login with other pages. */
export async function open(secret: string, at = origin): Promise<Page> {
  const context = await browser.newContext({ viewport: size, permissions: ['clipboard-read'] })
  context.setDefaultTimeout(15_000)
  context.on('request', (request) => asked.push({ url: request.url(), from: at }))
  context.on('console', (message) => complaints.push(`${message.text()} ${message.location().url}`))
  context.on('weberror', (error) => complaints.push(error.error().message))
  const opened = await context.newPage()
  await opened.goto(`${at}/ui#token=${secret}`)
  return opened
}

/** Replaces the text in the editor, as pasting does. */
export async function paste(text: string, into = page): Promise<void> {
  await into.locator('.code.edited textarea').press('ControlOrMeta+a')
  await into.keyboard.insertText(text)
}

export function dialogButton(name: string, of = page) {
  return of.getByRole('dialog').getByRole('button', { name, exact: true })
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

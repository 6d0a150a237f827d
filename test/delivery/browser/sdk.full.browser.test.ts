// Tests the SDK in a real browser against real nodes on another origin. Every scenario runs in a page and in
// a web worker.

import { createHash } from 'node:crypto'
import { type Browser, chromium, type Page } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { scenarios } from '../../sdk/scenarios/scenarios.ts'
import { type RestCluster, startRestCluster } from '../../support/rest-cluster.ts'
import type { Asked, PageGlobals } from './page.ts'
import { type Site, startSite } from './site.ts'

/** The Chromium executable. The default is the path of Debian's package. */
const executablePath = process.env['TRIVET_CHROMIUM'] ?? '/usr/bin/chromium'

const token = 'the-secret-of-the-admin-0123456789'

let site: Site
let nodes: RestCluster
let browser: Browser
let page: Page

beforeAll(async () => {
  site = await startSite()
  const { origin } = site
  nodes = await startRestCluster({
    seed: 11,
    api: { origins: [origin] },
    bootstrapRecord: {
      valueBytes: 1024 * 1024,
      stores: [{ name: 'default' }],
      tokens: [
        {
          name: 'admin',
          hash: createHash('sha256').update(token).digest('base64url'),
          principal: { type: 'admin' },
        },
      ],
    },
  })
  const args = ['--no-sandbox', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost']
  browser = await chromium.launch({ executablePath, args })
  page = await browser.newPage()
  await page.goto(origin)
  await page.waitForFunction(() => 'run' in globalThis)
}, 60_000)

afterAll(async () => {
  await browser.close()
  await nodes[Symbol.asyncDispose]()
  site[Symbol.dispose]()
})

function asked(name: string): Asked {
  return { endpoints: nodes.apis.map(({ address }) => address.url), token, name }
}

describe('the SDK in a browser page', () => {
  for (const name of Object.keys(scenarios)) {
    it(`passes each test of the shared key-value test suite: ${name}`, async () => {
      await page.evaluate(
        (task) => (globalThis as unknown as { run(task: unknown): Promise<void> }).run(task),
        asked(name),
      )
    })
  }
})

describe('the SDK in a web worker', () => {
  for (const name of Object.keys(scenarios)) {
    it(`passes each test of the shared key-value test suite: ${name}`, async () => {
      const outcome = await page.evaluate(inWorker, asked(name))
      expect(outcome).toBe('done')
    })
  }
})

describe('one endpoint', () => {
  function call(tab: Page, value: string, timeout: string): Promise<unknown> {
    const { endpoints, token } = asked('')
    const args = [{ endpoints: endpoints.slice(0, 1), token }, value, timeout] as const
    return tab.evaluate((args) => (globalThis as unknown as PageGlobals).call(...args), args)
  }

  it('eight browser tabs can each keep a watch open to one node without blocking ordinary requests to that node', async () => {
    // All pages use one browser context, because only then do they share connections, as tabs do.
    await using context = await browser.newContext()
    const { endpoints, token } = asked('')
    const tabs: Page[] = []
    while (tabs.length < 8) {
      const tab = await context.newPage()
      await tab.goto(page.url())
      await tab.evaluate((task) => (globalThis as unknown as PageGlobals).follow(task), {
        endpoints: endpoints.slice(0, 1),
        token,
      })
      tabs.push(tab)
    }
    for (const value of ['one', 'two']) {
      expect(await call(tabs.at(-1) ?? page, value, '15s')).toBe(value)
      for (const tab of tabs) await eventually(async () => expect(await tab.title()).toBe(value))
      for (const tab of tabs.splice(0, 3)) await tab.close()
    }
  }, 90_000)

  it('repeated calls need no further preflight, and get no response that the browser may store', async () => {
    const { endpoints, token } = asked('')
    const countPreflights = async () => {
      const metrics = await fetch(`${endpoints[0]}/metrics`, {
        headers: { authorization: `Bearer ${token}` },
      })
      return Number(/_count\{method="OPTIONS".* (\d+)/.exec(await metrics.text())?.[1] ?? 0)
    }
    await using tab = await browser.newPage()
    await tab.goto(page.url())
    const cacheControls = new Set<unknown>()
    tab.on('response', (response) => {
      if (response.url().includes('/v1/')) cacheControls.add(response.headers()['cache-control'])
    })
    const before = await countPreflights()
    await tab.evaluate((task) => (globalThis as unknown as PageGlobals).repeat(task), {
      endpoints: endpoints.slice(0, 1),
      token,
    })
    // One for each URL: the session, the written key, the batch and the listing.
    expect((await countPreflights()) - before).toBe(4)
    expect(cacheControls).toEqual(new Set(['no-store']))
  })

  it("the SDK's error names CORS as a likely cause when the page's origin is not allowed", async () => {
    await using tab = await browser.newPage()
    const origin = new URL(page.url()).origin.replace('127.0.0.1', 'localhost')
    await tab.goto(origin)
    expect(await call(tab, '', '3s')).toContain(
      `CORS is the likely cause: add ${origin} to http.cors.origins`,
    )
  })
})

/** Runs a scenario in a web worker. This function itself runs inside the page. */
function inWorker(task: Asked): Promise<unknown> {
  // The types are written out, because Node's types do not declare the browser's `Worker`.
  const { Worker } = globalThis as unknown as {
    Worker: new (
      url: string,
      options: { type: 'module' },
    ) => {
      onmessage: (event: { data: unknown }) => void
      onerror: (event: { message: string }) => void
      postMessage: (task: unknown) => void
      terminate: () => void
    }
  }
  const worker = new Worker('/page.js', { type: 'module' })
  return new Promise((resolve) => {
    worker.onmessage = ({ data }) => resolve(data)
    worker.onerror = ({ message }) => resolve(message)
    worker.postMessage(task)
  }).finally(() => worker.terminate())
}

// The dashboard in a real browser against real nodes.
// In the first group, each step continues where the previous one has ended.

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { ask } from '../../support/http-client.ts'
import { accessSteps } from './dashboard/access.ts'
import { clusterSteps } from './dashboard/cluster.ts'
import { historySteps } from './dashboard/history.ts'
import { keySteps } from './dashboard/keys.ts'
import { lossTests } from './dashboard/losses.ts'
import { loginLinkTests, logoutByMessageTest, secretTests } from './dashboard/secrets.ts'
import {
  asked,
  complaints,
  open,
  openSharedPage,
  origin,
  page,
  secretsSetup,
  start,
  stop,
  token,
} from './dashboard/session.ts'

describe('the dashboard', () => {
  beforeAll(async () => {
    await start()
    await openSharedPage()
  })
  afterAll(stop)

  it('the dashboard logs in from a login link, and removes the token from the URL', async () => {
    await page.getByRole('heading', { name: 'Healthy' }).waitFor()
    expect(await page.getByRole('row').count()).toBe(4)
    expect(page.url()).not.toContain(token)
  })

  it("the start page shows the cluster's health and size without loading a chart or the code editor", async () => {
    await page.getByText('in 1 store').waitFor()
    expect(await page.getByRole('banner').textContent()).toMatch(/Trivet.*Healthy/)
    expect(await page.locator('canvas').count()).toBe(0)
    expect(asked.filter(({ url }) => url.endsWith('ace.js'))).toEqual([])
  })

  it('the totals count the keys of Mattermost apps', async () => {
    await using admin = connect({ endpoints: [origin], token })
    const { secret } = await admin.mintToken({ name: 'polls-bot', app: 'polls', bot: 'bot1' })
    await using bot = connect({ endpoints: [origin], token: secret })
    await bot.store('self').set('lunch', '1')
    const [{ keys = 0 } = {}] = await admin.stores()
    const tab = await open(token)
    await tab.getByText(`${keys + 1} in 1 store and 1 app`).waitFor()
    await tab.close()
    await admin.removeApp('polls')
  })

  it('a navigation link works even if it is clicked before the page is first painted', async () => {
    const hasty = await open(token)
    await hasty.addInitScript(`new MutationObserver((_, observer) => {
      const link = document.querySelector('nav a[href="#/stores"]')
      if (link === null) return
      observer.disconnect()
      link.click()
      // The browser's own event may come before or after the paint.
      dispatchEvent(new HashChangeEvent('hashchange'))
      addEventListener('hashchange', (event) => event.stopImmediatePropagation(), true)
    }).observe(document, { childList: true, subtree: true })`)
    await hasty.getByRole('navigation').waitFor()
    await hasty.reload()
    await hasty.getByRole('button', { name: 'Back up' }).waitFor()
    await hasty.close()
  })

  keySteps()
  historySteps()
  accessSteps()
  clusterSteps()

  it("the dashboard's compressed script and style sheet stay within their size limits", async () => {
    const sizes = ['app.js', 'app.css'].map(async (name) => {
      const answer = await ask(origin, 'HEAD', `/ui/${name}`, { headers: { 'accept-encoding': 'gzip' } })
      return Number(answer.headers['content-length'])
    })
    const [script = 0, styles = 0] = await Promise.all(sizes)
    expect(script).toBeGreaterThan(10_000)
    expect(script + styles).toBeLessThan(180_000)
  })

  it('the dashboard has contacted only its own node, caused no CSP violation, and sent no token in a URL', () => {
    expect(asked.filter(({ url, from }) => !url.startsWith(`${from}/`) && !url.startsWith('blob:'))).toEqual(
      [],
    )
    // The browser's list of requests includes the link's fragment, which is never sent to a server.
    expect(asked.filter(({ url }) => url.split('#')[0]?.includes(token))).toEqual([])
    // Browsers log failed requests to the console. Expected are 401 for a revoked token, 412 for a conflict,
    // 503 without a leader, and 404 for the stores that were dropped while a page showed them.
    // The poll of the usage may time out when the quorum is lost.
    const expected =
      /status of (401|412|503)|status of 504 .*\/v1\/usage|status of 404 .*\/stores\/(brief|short|held)\//
    // Two steps provoke refusals: of a delete that the history cannot keep, and of a lower limit on values.
    const provoked = /status of 40[09] .*(keepHistory=true|\/stores\/reused)$/
    expect(complaints.filter((text) => !expected.test(text) && !provoked.test(text))).toEqual([])
  })
})

describe("the dashboard's secrets, edits and backups, over plain HTTP", () => {
  beforeAll(start)
  afterAll(stop)

  secretTests(secretsSetup())
  lossTests(secretsSetup())
  loginLinkTests(secretsSetup())
  const blockStorage = `Object.defineProperty(window, 'localStorage', { get() { throw new DOMException('', 'SecurityError') } })`
  logoutByMessageTest(secretsSetup(blockStorage))
})

// The SDK in a page of another origin than the nodes.

import { writeFile } from 'node:fs/promises'
import type { ServerResponse } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeAll, expect, it, onTestFinished } from 'vitest'
import { eventually } from '../../../../src/testing/eventually.ts'
import { scenarios } from '../../../sdk/scenarios/scenarios.ts'
import { promised } from '../../../support/doc-examples.ts'
import { textOf } from '../../../support/manual-blocks.ts'
import { scriptRoute } from '../site.ts'
import type { Engine } from './browser.ts'
import { admin, driver, endpoints, follower, inPage, issuer, site, token } from './session.ts'

async function openSite(): Promise<void> {
  await driver.get(site.origin)
  await eventually('the script of the page', () => inPage<boolean>(`() => 'run' in window`))
}

export function scenarioTests(): void {
  beforeAll(openSite)
  for (const name of Object.keys(scenarios)) it(name, () => inPage('window.run', { endpoints, token, name }))
}

/** Serves a stream of events that stays silent after its first word. */
function serveStream(path: string): Promise<ServerResponse> {
  return new Promise((resolve) => {
    site.routes.set(path, (_, response) => {
      response.writeHead(200, { 'Content-Type': 'text/event-stream' }).write('first ')
      resolve(response)
    })
  })
}

export function sdkTests(engine: Engine): void {
  beforeAll(openSite)

  it('runs the recipe for browsers as the manual prints it', async () => {
    const recipe = textOf('docs/recipes.md', '4. Log in from the page', 'ts')
    const file = join(tmpdir(), 'browser-recipe.ts')
    await writeFile(file, recipe.replace('http://127.0.0.1:7001', follower))
    site.routes.set('/recipe.js', await scriptRoute(file))
    expect(await inPage('window.runExample', '/recipe.js', await issuer.sign())).toEqual(promised(recipe))
    expect(await admin.store('shop').getJson('users/ann/cart')).toEqual(['pear'])
  })

  it('keeps the same mirror current in two tabs', async () => {
    const firstTab = await driver.getWindowHandle()
    const tabs: string[] = []
    onTestFinished(async () => {
      for (const tab of tabs) {
        await driver.switchTo().window(tab)
        await driver.close()
      }
      await driver.switchTo().window(firstTab)
    })
    while (tabs.length < 2) {
      await driver.switchTo().newWindow('tab')
      tabs.push(await driver.getWindowHandle())
      await openSite()
      await inPage('window.follow', { endpoints: [follower], token })
    }
    await admin.store('default').set('tabs', 'pear')
    for (const tab of tabs) {
      await driver.switchTo().window(tab)
      await eventually(async () => expect(await driver.getTitle()).toBe('pear'))
    }
  })

  it('closes the connection of an ended watch, although no more data arrives', async () => {
    const [response] = await Promise.all([serveStream('/ended'), inPage('window.endWatch', '/ended')])
    await eventually('the connection to close', () => response.closed)
  })

  // Firefox frees the connection only at an abort, which also ends the clones.
  if (engine === 'Firefox') return
  it("leaves a logger's clone of an ended watch readable", async () => {
    const stream = serveStream('/logged')
    site.routes.set('/finish', async (_, response) => {
      response.end()
      ;(await stream).end('last')
    })
    expect(await inPage('window.logEndedWatch')).toBe('first last')
  })
}

// Tests that a page says what it does, and what it leaves out.

import { expect, it } from 'vitest'
import { eventually } from '../../../../src/testing/eventually.ts'
import { checkAccessibility, client, holdRequests, nodes, openRoute, origin } from './session.ts'

const refusal = 'That store does not exist, or this token may not read those keys'

export function claimTests(): void {
  it('the Watch page says Connecting until its stream is open, and misses no later write', async () => {
    await using admin = await client()
    const page = await openRoute('stores')
    const release = await holdRequests(page, '**/watch?*')
    await Promise.all([page.waitForRequest('**/watch?*'), page.getByRole('link', { name: 'Watch' }).click()])
    expect(await page.locator('main [role=status]').textContent()).toBe('Connecting…')
    release()
    await page.getByText('Watching, 0 changes').waitFor()
    await admin.store('default').set('first', '')
    await page.getByRole('link', { name: 'first' }).waitFor()
  })

  it('the Watch page refuses keys that the token may not read, instead of watching others', async () => {
    await using admin = await client()
    const { secret } = await admin.mintToken({
      name: 'public',
      stores: [{ store: 'default', prefix: 'pub/' }],
    })
    const page = await openRoute('watch', secret)
    await page.getByText(/^Watching/).waitFor()
    for (const [prefix, text] of [
      ['secret/', refusal],
      ['pub/a', /^Watching/],
      ['', refusal],
    ] as const) {
      await page.getByLabel('Key prefix').fill(prefix)
      await page.keyboard.press('Enter')
      await page.getByText(text).waitFor()
    }
    await checkAccessibility(page)
  })

  it.each(['watch', 'usage'])('the page %s shows no other store once its store is dropped', async (name) => {
    await using admin = await client()
    await admin.createStore({ name })
    const page = await openRoute(`${name}/${name}/cart%2F`)
    await page.getByText(/^Watching|^0 keys/).waitFor()
    await admin.dropStore(name)
    await page.getByText(refusal).waitFor()
  })

  it('the Watch page says that it keeps only 500 changes', async () => {
    await using admin = await client()
    const page = await openRoute('watch/default/flood%2F')
    await page.getByText(/^Watching/).waitFor()
    await page.getByRole('button', { name: 'Pause' }).click()
    await admin.store('default').setMany(Array.from({ length: 501 }, (_, at) => [`flood/${at}`, ''] as const))
    await page.getByText('501 changes waiting').waitFor()
    await page.getByRole('button', { name: 'Resume' }).click()
    await page.getByText('keeps only the latest 500 changes').waitFor()
    await admin.store('default').deleteRange({ prefix: 'flood/' })
  })

  it('the panel, the table and the tree show a renewed TTL, and read nothing while the cluster is idle', async () => {
    await using admin = await client()
    await admin.store('default').set('renewed/1', '', { ttl: '10m' })
    const pages = [await openRoute('keys/default/renewed%2F1'), await openRoute('keys/default/renewed%2F/')]
    const expectLifetimes = async (pattern: RegExp) => {
      for (const page of pages)
        for (const part of ['.detail', '.list'])
          await page.locator(`${part} .lifetime`, { hasText: pattern }).waitFor()
    }
    await expectLifetimes(/^(9|10) min/)
    // Only the poll of the status and its counts of errors go on.
    const paths: string[] = []
    for (const page of pages) page.on('request', (request) => paths.push(new URL(request.url()).pathname))
    await eventually(
      async () =>
        expect(paths.filter((path) => path !== '/v1/usage').slice(-6)).toEqual(Array(6).fill('/v1/cluster')),
      { seconds: 20 },
    )
    await admin.store('default').touch('renewed/1', { ttl: '3h' })
    await expectLifetimes(/^(2|3) h/)
  })

  it("the Usage page marks the user's own token, and says that its count is load", async () => {
    const page = await openRoute('usage')
    await page.getByText('Counting reads every key').waitFor()
    await page.getByRole('rowheader', { name: 'admin yours' }).waitFor()
  })

  it.each([
    ['an action', 'audit/token-delete', 'There is no action token-delete'],
    ['a position', 'audit////abc', 'There is no entry abc'],
  ])('the Audit page refuses a link with %s that does not exist', async (_, route, message) => {
    const page = await openRoute(route)
    const outcome = page.locator('main').locator('[role="alert"], table, .empty')
    expect(await outcome.textContent()).toContain(message)
  })

  it('an open page notices an outage, and a watch that begins during the outage starts after it, and says so', async () => {
    await using admin = await client()
    const [keys, page] = [await openRoute('keys'), await openRoute('watch/default')]
    await page.getByText(/^Watching/).waitFor()
    await keys.getByRole('tree').waitFor()
    const others = nodes.cluster.ids.filter((_, at) => nodes.apis[at]?.address.url !== origin)
    nodes.cluster.partition(
      others,
      nodes.cluster.ids.filter((id) => !others.includes(id)),
    )
    await page.getByText('Waiting for the cluster').waitFor()
    await page.getByLabel('Key prefix').fill('late/')
    await page.keyboard.press('Enter')
    await page.locator('main').getByRole('alert').waitFor()
    await keys.getByRole('button', { name: 'Read stale keys' }).waitFor()
    nodes.cluster.network.heal()
    await page.getByText(/^Watching/).waitFor()
    await page.getByText(/could not begin until \d\d:\d\d:\d\d, so earlier changes are missing/).waitFor()
    await admin.store('default').set('late/1', '')
    await page.getByRole('link', { name: 'late/1' }).waitFor()
    expect(await page.locator('main').getByRole('alert').count()).toBe(0)
  })
}

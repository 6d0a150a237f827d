// Tests that a double click loses no edit and no change, and that a cut backup is not saved.

import { expect, it } from 'vitest'
import { begin, elementAt, fill, press, type Setup, shows, type Tab, waitFor } from './tab.ts'

/**
 * Double-clicks where a button appears after the first click. A cover that the first click removes stands in for
 * the earlier view, so that the test does not depend on how fast the node responds.
 */
async function doubleClickAsItAppears(tab: Tab, label: string): Promise<void> {
  const xpath = `//*[@class="conflict"]//button[starts-with(., "${label}")]`
  await waitFor(tab, xpath)
  const point = await tab.evaluate<{ x: number; y: number }>(`((button) => {
    const cover = document.body.appendChild(document.createElement('div'))
    Object.assign(cover.style, { position: 'fixed', inset: 0 })
    cover.onclick = () => cover.remove()
    window.presses = 0
    button.addEventListener('mouseup', () => (window.presses += 1))
    button.scrollIntoView()
    const { left, top } = button.getBoundingClientRect()
    return { x: Math.round(left) + 20, y: Math.round(top) + 10 }
  })(${elementAt(xpath)})`)
  await tab.doubleClick(point)
  expect(await tab.evaluate('window.presses')).toBe(1)
}

export function lossTests(setup: Setup): void {
  it.each(['Discard your edit', 'Replace revision'])(
    'the second click of a double click does not choose "%s" in a conflict',
    async (label) => {
      const { admin, name, proxy, tab } = await begin(setup)
      const store = admin.store('default')
      await store.set(name, 'old')
      await tab.goto(`${proxy.url}/ui#/keys/default/${name}`)
      await press(tab, 'Edit')
      await fill(tab, 'New TTL', '1h')
      await store.set(name, 'theirs')
      await press(tab, 'Save')
      await doubleClickAsItAppears(tab, label)
      await press(tab, 'Continue editing')
      await waitFor(tab, '//form[@class="editor"][not(@hidden)]')
      expect(proxy.requests.filter((request) => request.startsWith('PUT'))).toHaveLength(1)
      expect(await store.getText(name)).toBe('theirs')
      // The browser would ask about an unsaved edit when the next test leaves the page.
      await press(tab, 'Cancel')
      await press(tab, 'Discard')
      await waitFor(tab, '//button[.="Edit"]')
    },
  )

  it('a backup whose response ends early is not saved, and a whole one is', async () => {
    const { proxy, tab } = await begin(setup)
    await press(tab, 'Stores')
    await tab.evaluate(`void (window.saved = [], HTMLAnchorElement.prototype.click = function () {
      saved.push(this.download)
    })`)
    proxy.fault = { type: 'cut-response', path: /backup/ }
    await press(tab, 'Back up…')
    await press(tab, 'Download a backup')
    await shows(tab, 'The download was interrupted and was not saved')
    expect(await tab.evaluate('saved')).toEqual([])
    delete proxy.fault
    await press(tab, 'Download a backup')
    await waitFor(tab, '//body[not(.//dialog)]')
    expect(await tab.evaluate('saved')).toEqual([expect.stringMatching(/\.backup$/)])
  })
}

// Watchers that read a store's history leave time to apply and to other readers (rule 24).

import { expect, it } from 'vitest'
import { bytes, memory, set, TestStates } from '../fixtures.ts'
import { hour, store, times, token, update } from '../history/fixtures.ts'

it('reads short pages for watchers, one at a time, and gives each of them every event', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory())
  const { state } = machine
  await machine.run(update({ history: hour }))
  const after = { revision: state.revision }
  await machine.run(...times(600, (n) => set(`${n}`, 'v')))
  await state.flush()

  // The watchers that have looked at a change, and not yet got its page.
  const reading = new Set<number>()
  let most = 0
  const pagesOf = async (watcher: number) => {
    const matches = () => {
      most = Math.max(most, reading.add(watcher).size)
      return true
    }
    const sizes: number[] = []
    for await (const page of state.reads.historyEvents(
      { after, store: 1, matches, values: true },
      state.revision,
    )) {
      reading.delete(watcher)
      sizes.push(page.events.length)
    }
    return sizes
  }
  const pages = await Promise.all(Array.from({ length: 10 }, (_, watcher) => pagesOf(watcher)))
  expect(pages).toEqual(Array(10).fill([256, 256, 88]))
  expect(most).toBe(1)
})

it('says that a revision is whole only with its last page, and goes on after a page that failed', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory())
  const { state } = machine
  await machine.run(update({ history: hour }), ...times(300, (n) => set(`${n}`, 'v')))
  const before = state.revision
  await machine.run({ type: 'deleteRange', token, store, prefix: bytes('') })
  await state.flush()
  const read = (matches: () => boolean) => {
    const query = { after: { revision: before }, store: 1, matches, values: false }
    return Array.fromAsync(state.reads.historyEvents(query, state.revision), (page) => page.through)
  }
  await expect(read(() => expect.unreachable('broken'))).rejects.toThrow('broken')
  expect(await read(() => true)).toEqual([before, before + 1])
})

// Tests that watchers read a store's history in short pages, which leaves time for apply and for other
// readers (rule 24).

import { expect, it } from 'vitest'
import { bytes, memory, set, TestStates } from '../../support/state-fixtures.ts'
import { hour, store, times, token, update } from '../history/fixtures.ts'

it("returns a watcher's events from the history in pages of at most 256 events", async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory())
  const { state } = machine
  await machine.run(update({ history: hour }))
  const after = { revision: state.revision }
  await machine.run(...times(600, (n) => set(`${n}`, 'v')))
  await state.flush()

  const pages = state.reads.historyEvents(
    { after, store: 1, matches: () => true, values: true },
    state.revision,
  )
  expect(await Array.fromAsync(pages, ({ events }) => events.length)).toEqual([256, 256, 88])
})

it('tells a watcher that a revision is complete only with its last event, if its events span several pages', async () => {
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

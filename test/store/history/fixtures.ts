// Shared fixtures for the history tests: two stores with a history, and commands that trim, purge and
// configure it.

import type { Command } from '../../../src/store/model/commands.ts'
import { bytes, type Machine, bootstrapRecord as plain, tokens } from '../../support/state-fixtures.ts'

export const hour = 3_600_000
export const store = 'default'
export const token = tokens.admin.hash
const stores = [
  { name: store, history: hour },
  { name: 'other', history: hour },
]
export const bootstrapRecord = { ...plain, stores, commandVersion: 7, valueBytes: 2 ** 20 }
export const noLimit = Number.MAX_SAFE_INTEGER

export const purge = (key: string, after = 0): Command => ({
  type: 'purgeHistory',
  token,
  store,
  purgedKey: bytes(key),
  after,
})
export const update = (changes: object): Command => ({ type: 'updateStore', token, name: store, changes })
export const times = (count: number, make: (n: number) => Command) =>
  Array.from({ length: count }, (_, n) => make(n))

export async function textAt({ state }: Machine, key: string, revision: number, name = store) {
  const { items } = await state.reads.readHistory({
    type: 'get',
    store: name,
    keys: [bytes(key)],
    at: { revision },
  })
  return items[0]?.value && Buffer.from(items[0].value).toString()
}

/**
 * Applies `trimHistory` commands until no history is due, as the leader does. Returns the number of commands.
 */
export async function trim(machine: Machine, time = machine.state.time): Promise<number> {
  for (let count = 0; ; count++) {
    const [due] = machine.state.garbage.histories.storesDueForTrim(time, noLimit)
    if (due === undefined) return count
    await machine.runAt(time, { type: 'trimHistory', store: due, maxBytes: noLimit })
  }
}

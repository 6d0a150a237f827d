// Tests that the read of one key returns the whole value or nothing, wherever the value is stored and
// whatever is applied meanwhile.

import { describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import { bootstrapRecord, bytes, del, set, TestStates, tokens } from '../../support/state-fixtures.ts'

const size = 1024 * 1024
const token = tokens.admin.hash
const store = 'large'
const write = (key: string, fill: number) => set(key, Buffer.alloc(size, fill), { store })

/**
 * For each key: the command that is applied during the read, and the byte that fills the value afterwards.
 */
const changes: Record<string, readonly [Command, number | undefined]> = {
  overwritten: [write('overwritten', 2), 2],
  deleted: [del('deleted', { store }), undefined],
  range: [{ type: 'deleteRange', token, store, prefix: bytes('range') }, undefined],
  expiring: [set('other', '', { store }), undefined],
  dropped: [{ type: 'dropStore', token, name: store }, undefined],
}

// Each reading of the clock advances it by `stepMs`. With the larger step the disk counts as slow.
describe.each([0, 1])('a read of one key from a fast or a slow disk: delay %d ms', (stepMs) => {
  it('returns either the whole old large value or the new result while a command overwrites or deletes the key', async () => {
    await using testStates = new TestStates()
    const directory = await testStates.directory()
    // Every deleted range leaves a tombstone.
    const limits = { ...formatLimits, smallRangeKeys: 0 }
    const options = { bootstrapRecord: { ...bootstrapRecord, valueBytes: size }, limits }
    const first = await testStates.open(await openLevel(directory), options)
    first.understood = commandVersion
    // An `expire` command activates the rules of that command version.
    await first.run({ type: 'expire', records: [], tokens: [] })
    await first.run({ type: 'createStore', token, definition: { name: store } })
    for (const key of Object.keys(changes))
      await first.run({ ...write(key, 1), ...(key === 'expiring' && { ttl: 60_000 }) })
    await first.state.close()
    let now = 0
    const clock = { ...realClock, monotonic: () => (now += stepMs) }
    const machine = first.on((await testStates.open(await openLevel(directory), { ...options, clock })).state)
    machine.understood = first.understood
    const read = async (key: string) => {
      const item = await machine.state.reads.get(store, bytes(key))
      if (item !== undefined) expect(Buffer.alloc(size, item.value[0]).equals(item.value)).toBe(true)
      return item?.value[0]
    }
    for (const [key, [command, after]] of Object.entries(changes)) {
      for (let n = 0; n < 12; n++) expect(await read(`absent-${n}`)).toBeUndefined()
      expect(await read(key), key).toBe(1)
      const time = bootstrapRecord.bootstrappedAt + (key === 'expiring' ? 120_000 : 0)
      const [during] = await Promise.all([read(key), machine.runAt(time, command)])
      expect([1, after], key).toContain(during)
      expect(await read(key), key).toBe(after)
    }
    expect(testStates.failures).toEqual([])
  })
})

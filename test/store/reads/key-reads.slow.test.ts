import { describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { bytes, memory, TestStates, tokens } from '../../support/state-fixtures.ts'

const keys = Array.from({ length: 300 }, (_, n) => bytes(`k${n}`))
const by = { token: tokens.admin.hash, store: 'default' }

function setAll(value: string, some = keys): Command {
  const step = some.map(
    (key) => ({ type: 'set', key, value: bytes(value), contentType: 'a/b', expires: undefined }) as const,
  )
  return { type: 'writeSet', ...by, expected: [], steps: [step], reply: bytes('') }
}

const ends = [bytes('k0'), bytes('k299')]
const writers: Record<string, (round: number) => Command> = {
  'small writes': (round) => setAll(String(round), ends),
  'writes that are applied in steps': (round) => setAll(String(round)),
  'range deletes': (round) =>
    round % 2 === 1 ? setAll(String(round)) : { type: 'deleteRange', ...by, prefix: bytes('k') },
}

// Each reading of the clock advances it by `stepMs`, so reads and commands yield often. With the larger step
// the disk counts as slow.
describe.each([0.2, 3])('a read of many keys from a fast or a slow disk (rule 31): delay %d ms', (stepMs) => {
  it.each(Object.entries(writers))(
    'a read of many keys finishes and sees one consistent state while the keys keep changing: %s',
    async (_, write) => {
      await using testStates = new TestStates()
      const level = await memory()
      const first = await testStates.open(level)
      await first.run(setAll('old'))
      await first.state.close()
      let now = 0
      const clock = { ...realClock, monotonic: () => (now += stepMs) }
      const machine = first.on((await testStates.open(await level.restart(), { clock })).state)
      const seen: string[][] = []
      let round = 0
      const writing = (async () => {
        for (; seen.length < 3 || round < 4; round++) {
          await machine.run(write(round))
          await realClock.turn()
        }
      })()
      while (seen.length < 3 || round < 4) {
        const items = await machine.state.reads.getAll('default', keys, { maxBytes: 4 * keys.length })
        seen.push([items[0], items.at(-1)].map((item) => `${item?.revision} ${item?.value}`))
        await realClock.turn()
      }
      await writing
      expect(seen.filter(([one, other]) => one !== other)).toEqual([])
    },
  )
})

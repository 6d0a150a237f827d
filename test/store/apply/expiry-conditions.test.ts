// A transaction's condition on a revision may also name the key's expiry, as a read shows it.

import { expect, it } from 'vitest'
import { decodeCommand, encodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command, ExpectedExpiry } from '../../../src/store/model/commands.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { bootstrapRecord, bytes, memory, set, TestStates, tokens } from '../../support/state-fixtures.ts'

const token = tokens.admin.hash
const key = { store: 'default', key: bytes('k') }

function transaction(revision: number, expires: ExpectedExpiry): Command {
  return {
    type: 'transaction',
    token,
    if: [{ type: 'revision', ...key, revision, expires }],
    // biome-ignore lint/suspicious/noThenProperty: the log's name for it.
    then: [],
    else: [],
  }
}

it('the expiry is compared as a wall time, by the offset of its own entry', async () => {
  await using states = new TestStates()
  const machine = await states.open(await memory())
  machine.understood = 12
  machine.offset = 5000
  const time = bootstrapRecord.bootstrappedAt + 10
  await machine.runAt(time, { type: 'expire', records: [], tokens: [] })
  await machine.runAt(time, { ...set('k', 'v'), ttl: 60_000 } as Command)
  const { revision } = machine.state
  const areMet = async (...expiries: ExpectedExpiry[]) => {
    const outcomes = await machine.runAt(time, ...expiries.map((expires) => transaction(revision, expires)))
    return outcomes.map((outcome) => outcome.type === 'transaction' && outcome.succeeded)
  }
  const [shown, later] = [asWallTime(time + 65_000), asWallTime(time + 66_000)]
  expect(await areMet(shown, later, 'none', 'lease')).toEqual([true, false, false, false])
  machine.offset = 6000
  expect(await areMet(shown, later)).toEqual([false, true])
})

it.each([
  [asWallTime(2 ** 41), 'cb4280000000000000'],
  ['none', 'a46e6f6e65'],
  ['lease', 'a56c65617365'],
] as const)('the expiry %s has fixed bytes, and needs version 12 (rule 21)', (expires, hex) => {
  const encoded = Buffer.from(encodeCommand(transaction(7, expires), 12))
  expect(encoded.toString('hex')).toContain(`9501a764656661756c74c4016b07${hex}`)
  expect(decodeCommand(encoded)).toEqual(transaction(7, expires))
  expect(encoded[1]).toBe(12)
})

it('is malformed in a command of version 11, as it is for a member of that version', () => {
  const encoded = Buffer.from(encodeCommand(transaction(7, 'none'), 12))
  encoded[1] = 11
  expect(() => decodeCommand(encoded)).toThrow('too many fields')
})

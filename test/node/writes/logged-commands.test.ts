// Tests that a new leader does not trust a garbled entry about which commands its log has (rules 2 and 17).

import { expect, it } from 'vitest'
import { LoggedCommands } from '../../../src/node/writes/logged-commands.ts'
import { Log } from '../../../src/raft/log.ts'
import { encodeEntryData } from '../../../src/store/commands/entry-data.ts'
import { GarbledEntryError } from '../../../src/store/wal/wal-format.ts'

it('refuses an unapplied entry in which the number of a command is garbled (rule 2)', () => {
  const position = { index: 1, term: 1 }
  const batch = { peer: 'n1', incarnation: 1, acked: 0, commands: [{ number: 4, bytes: Buffer.from('abc') }] }
  const offsets = { offset: 0, maxOffset: 0 }
  const data = encodeEntryData({ time: 1, batches: [batch] }, { format: 2, position, offsets })
  const configurations = [{ index: 0, configuration: { members: [] } }]
  const empty = { base: { index: 0, term: 0 }, lastIndex: 0, terms: [], configurations, appliedIndex: 0 }
  const log = new Log(empty, { cacheBytes: 1024 })
  log.append([{ type: 'commands', ...position, data }])
  expect(new LoggedCommands(log).removeLoggedFrom(batch).commands).toEqual([])
  // The number and the length precede the command's bytes.
  data[Buffer.from(data).indexOf('abc') - 2] = 5
  expect(() => new LoggedCommands(log)).toThrow(GarbledEntryError)
})

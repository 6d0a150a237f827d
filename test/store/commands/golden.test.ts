import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { decodeCommand } from '../../../src/store/commands/commands.ts'
import { outcomeLayout } from '../../../src/store/commands/outcome-bytes.ts'
import { readerOf } from '../../../src/store/rows/layout.ts'
import { applyGoldenLog, logOfVersion5 } from './golden.ts'
import { logOfVersion6, logOfVersion7 } from './golden-7.ts'
import { logOfVersion8 } from './golden-8.ts'
import { logOfVersion9, logOfVersion10, logOfVersion11 } from './golden-9.ts'
import { logOfLeasedScript } from './golden-leases.ts'
import { logOfPackedWrites } from './golden-packed-writes.ts'
import { limitsOfRangeConditions, logOfRangeConditions } from './golden-range-conditions.ts'
import { limitsOfRangeDeletes, logOfRangeDeletes } from './golden-range-deletes.ts'
import { logOfStoreLimits } from './golden-store-limits.ts'
import { logOfTokenChanges } from './golden-tokens.ts'

it.each([
  { version: 5, log: logOfVersion5, file: 'golden.txt' },
  { version: 6, log: logOfVersion6, file: 'golden-6.txt' },
  { version: 7, log: logOfVersion7, file: 'golden-7.txt' },
  { version: '7, a script on a leased key', log: logOfLeasedScript, file: 'golden-leases.txt' },
  { version: '12, single grants and quotas of tokens', log: logOfTokenChanges, file: 'golden-tokens.txt' },
  { version: 8, log: logOfVersion8, file: 'golden-8.txt' },
  { version: 9, log: logOfVersion9, file: 'golden-9.txt' },
  { version: 10, log: logOfVersion10, file: 'golden-10.txt' },
  { version: 11, log: logOfVersion11, file: 'golden-11.txt' },
  { version: '12, dropped names and raised limits', log: logOfStoreLimits, file: 'golden-store-limits.txt' },
  { version: '12, packed writes', log: logOfPackedWrites, file: 'golden-packed-writes.txt' },
  {
    version: '12, range deletes',
    log: logOfRangeDeletes,
    file: 'golden-range-deletes.txt',
    limits: limitsOfRangeDeletes,
  },
  {
    version: '12, range conditions',
    log: logOfRangeConditions,
    file: 'golden-range-conditions.txt',
    limits: limitsOfRangeConditions,
  },
])(
  'a fixed log still gives the command bytes, outcomes and digests in its golden file (rule 21): version $version',
  async ({ log, file, limits }) => {
    const applied = await applyGoldenLog(log, limits)
    const golden = readFileSync(new URL(file, import.meta.url), 'utf8')
    expect(applied.map(({ line }) => line)).toEqual(golden.trimEnd().split('\n'))
    for (const { command, encoded, outcome, row } of applied) {
      expect(decodeCommand(encoded)).toEqual(command)
      const source = readerOf(row, 0)
      expect({ outcome: outcomeLayout.read(source), end: row.length - source.remainingBytes }).toStrictEqual({
        outcome,
        end: row.length,
      })
    }
  },
)

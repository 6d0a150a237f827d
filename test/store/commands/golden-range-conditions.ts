// A log whose transactions check ranges.

import type { Command, RangeCondition } from '../../../src/store/model/commands.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import { bytes, set, tokens, underKey } from '../../support/state-fixtures.ts'
import { transaction } from '../random-logs/logs.ts'
import type { GoldenStep } from './golden.ts'

function checking(name: string, fields: Partial<RangeCondition>): Command {
  const range = { type: 'range', store: 'default', prefix: bytes('r/'), count: 2, maxRevision: 2 } as const
  return { ...transaction([{ ...range, ...fields }], []), token: tokens.admin.hash, ...underKey(name) }
}

export const limitsOfRangeConditions = { ...formatLimits, listedKeys: 2 }

export const logOfRangeConditions: readonly GoldenStep[] = [
  { type: 'expire', records: [], tokens: [] } as const,
  set('r/1', 'v'),
  set('r/2', 'v'),
  checking('met', {}),
  checking('newer', { maxRevision: 1 }),
  checking('fewer', { count: 3 }),
  set('r/3', 'v'),
  checking('too-large', { count: 3, maxRevision: 2 ** 40 }),
  checking('bounded', { start: bytes('r/2'), end: bytes('r/3'), count: 1 }),
].map((command) => ({ command, understood: 12 }))

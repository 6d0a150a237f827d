// A log whose range deletes spare locks and carry their limits, once version 12 is in force.

import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import { bytes, set, tokens, underKey } from '../../support/state-fixtures.ts'
import type { GoldenStep } from './golden.ts'

const token = tokens.admin.hash
const store = 'past'
const range = { type: 'deleteRange', token, store, prefix: bytes('r/') } as const
const deletePrefix = { type: 'deletePrefix', store, prefix: range.prefix } as const
const data = (name: string) => set(`r/${name}`, 'v', { store })
const lock = { ...set('r/1/.lock/a', '', { store }), ttl: 60_000 } as Command

function transaction(then: readonly Operation[], maxKeys: number): Command {
  return { type: 'transaction', token, if: [], then, else: [], maxKeys }
}

const beforeUpgrade: readonly Command[] = [
  { type: 'createStore', token, definition: { name: store, history: 600_000, historyBytes: 1000 } },
  lock,
  range,
  lock,
  data('1'),
]

const afterUpgrade: readonly Command[] = [
  { type: 'expire', records: [], tokens: [] },
  { ...range, ...underKey('spares') },
  data('1'),
  data('2/.lock/permanent'),
  { ...range, maxKeys: 1, ...underKey('too-many') },
  { ...transaction([deletePrefix], 1), ...underKey('too-many-in-a-transaction') },
  { ...transaction([deletePrefix], 2), ...underKey('spares-in-a-transaction') },
  data('1'),
  { type: 'limitHistory', budgetBytes: 100 },
  { ...range, keepsHistory: true, ...underKey('beyond-the-budget') },
  { type: 'limitHistory', budgetBytes: undefined },
  { ...range, maxKeys: 1, keepsHistory: true },
  set('r/1', 'v'.repeat(1000), { store }),
  { ...range, keepsHistory: true, ...underKey('beyond-historyBytes') },
  // This delete leaves a tombstone, which has a gap for the lock.
  data('2'),
  data('3'),
  range,
  { type: 'collectRange' },
  { ...range, prefix: bytes('r/1/.lock/') },
]

/** Lets a delete of three keys count as large, so that the log stays short. */
export const limitsOfRangeDeletes = { ...formatLimits, smallRangeKeys: 2 }

export const logOfRangeDeletes: readonly GoldenStep[] = [
  ...beforeUpgrade.map((command) => ({ command, understood: 11 })),
  ...afterUpgrade.map((command) => ({ command, understood: 12 })),
]

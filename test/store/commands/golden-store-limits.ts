// A log with the rules of version 12 for the names of dropped stores, and for raising the limit on a value.

import type { Command } from '../../../src/store/model/commands.ts'
import { set, tokens, underKey } from '../../support/state-fixtures.ts'
import type { GoldenStep } from './golden.ts'

const token = tokens.admin.hash
const create = { type: 'createStore', token, definition: { name: 'sessions', maxValueBytes: 16 } } as const
const drop = { type: 'dropStore', token, name: 'sessions' } as const
const update = { type: 'updateStore', token, name: 'sessions' } as const

const commands: readonly Command[] = [
  { type: 'expire', records: [], tokens: [] },
  drop,
  { ...create, ...underKey('create') },
  { ...create, keepGrants: true },
  { ...update, changes: { maxValueBytes: 15 } },
  { ...update, changes: { maxValueBytes: 1025 } },
  { type: 'raiseValueLimit', valueBytes: 2048 },
  { type: 'raiseValueLimit', valueBytes: 1024 },
  { ...update, changes: { maxKeys: 5, maxValueBytes: 1025 } },
  set('key', 'seventeen letters', { store: 'sessions' }),
  { ...update, changes: { maxValueBytes: null } },
  drop,
  { type: 'revokeToken', token, name: 'cart' },
  create,
]

export const logOfStoreLimits: readonly GoldenStep[] = commands.map((command) => ({
  command,
  understood: 12,
}))

// A log with the commands and rules of version 8. `golden-8.txt` has the bytes and digests that release
// 0.3.0 produced for it.

import type { Command } from '../../../src/store/model/commands.ts'
import { bytes, set, tokens, underKey } from '../../support/state-fixtures.ts'
import type { GoldenStep } from './golden.ts'

const token = tokens.admin.hash
const minted = 'm'.repeat(43)
const lease = '1'.repeat(32)
const key = { token, store: 'default', key: bytes('k'), conditions: [] } as const
const principal = {
  type: 'component',
  grants: [{ store: 'default', access: 'read-write', prefix: 'cart/' }],
} as const

const commands: readonly Command[] = [
  { type: 'expire', records: [], tokens: [] },
  { type: 'mintToken', token: tokens.minter.hash, minted: { name: 'worker', hash: minted, principal } },
  { type: 'grantLease', token: minted, lease, ttl: 60_000 },
  { type: 'openSession', token: minted, session: 's'.repeat(22) },
  set('cart/1', 'v', { token: minted, ...underKey('once') }),
  { type: 'updateStore', token, name: 'default', changes: { history: 60_000 } },
  set('k', 'v'),
  { type: 'touch', ...key, ttl: 1000 },
  { type: 'touch', ...key, ttl: 2000 },
  { type: 'updateStore', token, name: 'default', changes: { maxKeys: 1 } },
  { ...set('job/.lock/1', ''), ttl: 1000 } as Command,
  { type: 'limitHistory', budgetBytes: 1 },
  { type: 'delete', ...key },
  { type: 'limitHistory', budgetBytes: undefined },
  { type: 'audit', token, report: { action: 'member-promote', details: { member: 'n4' } } },
  { type: 'restore', token, restore: 'r', step: { type: 'tokens', number: 1, tokens: bytes('{}') } },
]

export const logOfVersion8: readonly GoldenStep[] = commands.map((command) => ({ command, understood: 8 }))

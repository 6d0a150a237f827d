// Logs with the commands and rules of versions 9 to 11. `golden-9.txt` has the bytes and digests that
// release 0.4.0 produced for the log of version 9.

import type { Command } from '../../../src/store/model/commands.ts'
import type { Principal } from '../../../src/store/model/tokens.ts'
import { bytes, inSession, openSession, set, tokens, underKey } from '../../support/state-fixtures.ts'
import type { GoldenStep } from './golden.ts'

const admin = tokens.admin.hash
const minter = tokens.minter.hash
const grants = [{ store: 'default', access: 'read-write', prefix: 'cart/' }] as const
const principal: Principal = { type: 'component', grants, mint: true }
const switchOfVersion: Command = { type: 'expire', records: [], tokens: [] }
const login = { type: 'logIn', token: minter, grants, ttl: 60_000 } as const
const ann = 'a'.repeat(43)
const lease = '1'.repeat(32)

const ofVersion9: readonly Command[] = [
  switchOfVersion,
  { type: 'updateStore', token: admin, name: 'default', changes: { history: 60_000 } },
  { type: 'updateToken', token: admin, name: 'cart', principal, ttl: 5000 },
  { type: 'rotateToken', token: admin, name: 'cart', hash: 'r'.repeat(43), overlap: 1000, ttl: 'none' },
  { ...login, name: 'ann', hash: ann },
  { ...login, name: 'bob', hash: 'b'.repeat(43), forget: 120_000 },
  { type: 'grantLease', token: ann, lease, ttl: 60_000 },
  openSession(1, ann),
  set('cart/1', 'v', { token: ann, ...inSession(1, 1) }),
  { ...set('cart/2', 'v', { token: ann, ...underKey('once') }), ttl: { lease } } as Command,
  { type: 'deleteRange', token: ann, store: 'default', prefix: bytes('cart/1') },
]

const ofVersion10: readonly Command[] = [
  switchOfVersion,
  { ...login, name: 'ann', hash: 'c'.repeat(43), share: 1 },
  // A share of one thousandth is 25 leases, and ann already has one lease. So the last grant is refused, and
  // its idempotency key stores that refusal in a row.
  ...Array.from(
    { length: 25 },
    (_, n): Command => ({
      type: 'grantLease',
      token: ann,
      lease: `${n}`.padStart(32, 'f'),
      ttl: 1000,
      ...(n === 24 && underKey('refused')),
    }),
  ),
  { type: 'expireLogins', token: minter, names: ['ann', 'bob', 'nobody'], forget: 30_000 },
  { ...login, name: 'ann', hash: 'd'.repeat(43) },
]

export const logOfVersion9: readonly GoldenStep[] = ofVersion9.map((command) => ({ command, understood: 9 }))

export const logOfVersion10: readonly GoldenStep[] = [
  ...logOfVersion9,
  ...ofVersion10.map((command) => ({ command, understood: 10 })),
]

const quota = { maxKeys: 1, maxBytes: 10 }
const bot = { type: 'app', app: 'polls', holder: { type: 'bot', id: 'b' } } as const

const ofVersion11: readonly Command[] = [
  switchOfVersion,
  { ...login, name: 'ann', hash: ann, quota },
  set('cart/a', 'v', { token: ann }),
  set('cart/b', 'v', { token: ann }),
  set('cart/a', 'too long', { token: ann }),
  { type: 'mintToken', token: admin, minted: { name: 'polls', hash: 'p'.repeat(43), principal: bot } },
  { type: 'updateApp', token: admin, app: 'polls', changes: { userQuota: quota } },
  { type: 'updateApp', token: admin, app: 'polls', changes: { userQuota: null } },
]

export const logOfVersion11: readonly GoldenStep[] = ofVersion11.map((command) => ({
  command,
  understood: 11,
}))

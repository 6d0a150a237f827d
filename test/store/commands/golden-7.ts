// Logs with every shape of command and outcome of versions 6 and 7. `golden-6.txt` and `golden-7.txt` have
// the bytes and digests that release 0.2.0 produced for them.

import type { Command, KeyWrite, Operation, RestoreStep } from '../../../src/store/model/commands.ts'
import { fingerprintOf, ListingDigest } from '../../../src/store/model/scripts.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { BackupDigest, encodeHeader } from '../../../src/store/snapshots/backup-format.ts'
import {
  bootstrapRecord,
  bytes,
  del,
  inSession,
  openSession,
  set,
  tokens,
  underKey,
} from '../../support/state-fixtures.ts'
import type { GoldenStep } from './golden.ts'

const token = tokens.admin.hash
const content = { value: bytes('007'), contentType: 'a/b' }
const at = (key: string, store = 'default') => ({ store, key: bytes(key) })
const transaction = (...then: Operation[]) =>
  ({ type: 'transaction', token, if: [], then, else: [] }) as const
const inBothForms = (write: KeyWrite): Command[] => [{ ...write, token, conditions: [] }, transaction(write)]

/**
 * Returns the commands that restore a backup without keys. The backup has a store with every setting, and a
 * token that may only back up.
 */
function restore(): Command[] {
  const header = encodeHeader({
    cluster: 'other',
    clusterId: 'f'.repeat(32),
    revision: 10,
    time: asWallTime(1),
    stores: [
      {
        name: 'default',
        history: 60_000,
        historyBytes: 100_000,
        maxBytes: 100_000,
        maxKeys: 100,
        keys: 0,
        bytes: 0,
      },
    ],
    tokens: [
      { name: 'nightly', hash: 'n'.repeat(43), principal: { type: 'component', grants: [], backup: true } },
    ],
  })
  const steps: RestoreStep[] = [
    { type: 'begin', header },
    { type: 'link', rows: 0, digest: BackupDigest.begin(header).hex, keepsBackupTokens: true },
  ]
  return steps.map((step) => ({ type: 'restore', token, restore: 'r', step }))
}

function scripts(store: string): Command[] {
  const key = bytes('p')
  const value = Buffer.alloc(40, 1)
  const fields = { key, contentType: 'a/b', expires: 2 ** 41 }
  const writeSet = { type: 'writeSet', token, store, expected: [], steps: [], reply: bytes('reply') } as const
  return [
    { type: 'evaluate', token, store, keys: [key], holdMs: 50, isExclusive: true, request: bytes('request') },
    { type: 'evaluate', token, store, keys: [], holdMs: 0, isExclusive: false, request: bytes('') },
    { ...writeSet, steps: [[{ type: 'set', ...fields, value }]] },
    {
      ...writeSet,
      expected: [
        { type: 'exists', key, exists: true },
        { type: 'exists', key: bytes('none'), exists: false },
        { type: 'content', ...fields, size: value.length, fingerprint: fingerprintOf(value) },
        { type: 'listing', key: bytes('none'), digest: new ListingDigest().finish() },
      ],
      steps: [[{ type: 'delete', key }], [{ type: 'set', ...fields, value: bytes('v'), expires: undefined }]],
    },
    { ...writeSet, expected: [{ type: 'revision', key, revision: 1, expires: 2 ** 41 }] },
    { ...writeSet, expected: [{ type: 'listing', key, digest: new ListingDigest().finish() }] },
    { ...writeSet, expected: [{ type: 'revision', key, revision: 1, expires: undefined }] },
    { ...writeSet, reply: Buffer.alloc(1025) },
  ]
}

const version6: readonly Command[] = [
  ...scripts('default'),
  ...inBothForms({ type: 'set', ...at('k'), ...content, ttl: 'keep' }),
  ...inBothForms({ type: 'increment', ...at('k'), delta: 1n, strict: true }),
  ...inBothForms({ type: 'increment', ...at('n'), delta: 1n, strict: true, ttl: 5000 }),
  {
    type: 'mintToken',
    token,
    minted: { name: 'b', hash: 'b'.repeat(43), principal: { type: 'component', grants: [], backup: true } },
  },
]

const settings = { ttl: 600_000, history: 60_000, historyBytes: 100_000, maxBytes: 1000, maxKeys: 3 }
const past = { store: 'past' }
const holder = { type: 'user', id: 'u' } as const
const app = { name: 'a', hash: 'a'.repeat(43), principal: { type: 'app', app: 'app', holder } } as const
const expire: Command = { type: 'expire', records: [], tokens: [] }

const history: readonly Command[] = [
  { type: 'createStore', token, definition: { name: 'past', maxValueBytes: 1024, ...settings } },
  set('a', '1', past),
  set('a', '2', past),
  ...inBothForms({ type: 'touch', ...at('a', 'past'), ttl: 9000 }),
  del('a', past),
  ...scripts('past'),
  transaction(...['b', 'c'].map((key) => ({ type: 'set', ...at(key, 'past'), ...content }) as const)),
  set('one too many', '', past),
  set('b', 'x'.repeat(1000), past),
  transaction({ type: 'deletePrefix', store: 'past', prefix: bytes('b') }),
  { type: 'deleteRange', token, store: 'past', prefix: bytes('') },
  { type: 'purgeHistory', token, store: 'past', purgedKey: bytes('a'), after: 0 },
  { type: 'trimHistory', store: 4, maxBytes: 100 },
  { type: 'updateStore', token, name: 'past', changes: { history: 1000, maxKeys: null }, ...underKey('up') },
  { type: 'updateStore', token, name: 'none', changes: {} },
  { type: 'mintToken', token, minted: app },
  { type: 'updateApp', token, app: 'app', changes: { history: 60_000, maxKeys: 10, maxBytes: null } },
  set('a', '1', { token: app.hash, store: 'self' }),
  set('a', '2', { token: app.hash, store: 'self' }),
  {
    type: 'purgeHistory',
    token,
    store: 'self',
    owner: { app: 'app', holder },
    purgedKey: bytes('a'),
    after: 0,
  },
]

const lease = 'a'.repeat(32)
const shortLease = 'b'.repeat(32)
const byCart = { token: tokens.cart.hash }

const leases: readonly Command[] = [
  openSession(1),
  { type: 'grantLease', token, lease, ttl: 60_000, ...inSession(1, 1) },
  { type: 'grantLease', ...byCart, lease: shortLease, ttl: 5000 },
  ...inBothForms({ type: 'set', ...at('l', 'past'), ...content, ttl: { lease } }),
  ...inBothForms({ type: 'increment', ...at('m'), delta: 1n, ttl: { lease } }),
  ...inBothForms({ type: 'touch', ...at('n'), ttl: { lease } }),
  { type: 'set', ...byCart, ...at('cart/1'), ...content, conditions: [], ttl: { lease: shortLease } },
  { ...transaction({ type: 'get', ...at('m') }, { type: 'head', ...at('m') }), ...underKey('leased') },
  { type: 'renewLease', token, lease },
  { type: 'renewLease', ...byCart, lease },
  { type: 'revokeLease', token, lease, ...underKey('revoke') },
  { type: 'renewLease', token, lease },
]

const range = { store: 'past', prefix: bytes('a') }
const audit: readonly Command[] = [
  ...(['member-add', 'member-remove', 'leader-transfer', 'backup'] as const).map(
    (action) => ({ type: 'audit', token, report: { action, details: { member: 'n4' } } }) as const,
  ),
  ...(['revert', 'partial-restore'] as const).map(
    (action) =>
      ({ type: 'audit', token, report: { action, range, details: { keys: 2, all: true } } }) as const,
  ),
  { type: 'audit', ...byCart, report: { action: 'backup', details: {} } },
  { type: 'rotateToken', token, name: 'cart', hash: 'c'.repeat(43), overlap: 100 },
  { type: 'revokeToken', token, name: 'minter' },
]

const cleanUp: readonly Command[] = [
  expire,
  { type: 'trimHistory', store: 4, maxBytes: 100_000 },
  { type: 'updateStore', token, name: 'past', changes: { history: null, historyBytes: null } },
  { type: 'removeApp', token, app: 'app' },
  { type: 'dropStore', token, name: 'past' },
  { type: 'collect', store: 4 },
]

/** The commands of version 6 under the rules of version 6, which has no audit log and no history. */
export const logOfVersion6: readonly GoldenStep[] = [expire, ...restore(), ...version6].map((command) => ({
  command,
  understood: 6,
}))

export const logOfVersion7: readonly GoldenStep[] = [
  ...[expire, ...restore(), ...version6, ...history, ...leases, ...audit].map((command) => ({
    command,
    understood: 7,
  })),
  // At this log time the short lease has ended, and the history is older than the store's `history` setting.
  ...cleanUp.map((command) => ({ command, understood: 7, time: bootstrapRecord.bootstrappedAt + 10_000 })),
]

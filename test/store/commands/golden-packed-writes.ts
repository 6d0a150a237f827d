// A log whose transactions have runs of sets and deletes. They are packed once every member understands
// version 12.

import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import type { SetWrite } from '../../../src/store/model/write-runs.ts'
import { bytes, tokens, underKey } from '../../support/state-fixtures.ts'
import type { GoldenStep } from './golden.ts'

const token = tokens.admin.hash
const store = 'default'
const lease = 'a'.repeat(32)

function set(key: string, value: string, fields: Partial<SetWrite> = {}): Operation {
  return { type: 'set', store, key: bytes(key), value: bytes(value), contentType: 'a/b', ...fields }
}

const remove = (key: string): Operation => ({ type: 'delete', store, key: bytes(key) })

function transaction(then: readonly Operation[], otherwise: readonly Operation[] = []): Command {
  return { type: 'transaction', token, if: [], then, else: otherwise }
}

const mixed = transaction([remove('a'), set('a', '1'), set('', ''), remove('b'), set('a', 'v'.repeat(300))])

const ttls: readonly NonNullable<SetWrite['ttl']>[] = [
  60_000,
  'none',
  'keep',
  { until: asWallTime(2_000_000_000_000) },
  { lease },
]

const afterUpgrade: readonly Command[] = [
  { type: 'expire', records: [], tokens: [] },
  { type: 'createStore', token, definition: { name: 'past', history: 600_000, maxKeys: 2 } },
  { type: 'grantLease', token, lease, ttl: 60_000 },
  { ...mixed, ...underKey('mixed') },
  transaction([remove('a'), remove('b')], [set('c', '1'), set('d', '2')]),
  transaction(ttls.flatMap((ttl) => [set('a', '1', { ttl }), set('b', '2', { ttl: structuredClone(ttl) })])),
  // Another store, content type or operation ends a run, and a single write stays plain.
  transaction([
    set('a', '3'),
    set('a', '1', { store: 'past' }),
    set('b', '2', { store: 'past' }),
    set('b', '3', { store: 'past', contentType: 'c/d' }),
    { type: 'exists', store, key: bytes('a') },
    remove('a'),
    remove('b'),
  ]),
  // The refusal has the index of the write, and not of its run.
  transaction([
    set('a', '1'),
    set('b', '2'),
    set('c', '3', { store: 'none' }),
    set('d', '4', { store: 'none' }),
  ]),
  transaction([set('c', '3', { store: 'past' }), set('d', '4', { store: 'past' })]),
]

export const logOfPackedWrites: readonly GoldenStep[] = [
  { command: mixed, understood: 11 },
  ...afterUpgrade.map((command) => ({ command, understood: 12 })),
]

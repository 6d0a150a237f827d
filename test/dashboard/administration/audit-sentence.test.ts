// Tests the sentences that describe audit log entries in the dashboard.

import { expect, it } from 'vitest'
import { auditSentence } from '../../../src/dashboard/administration/audit-sentence.ts'

it.each([
  ['range-delete', { prefix: 'cart/', deleted: 12 }, 'Deleted 12 keys under cart/ in shop'],
  ['range-delete', { start: 'a', end: 'b', deleted: 1 }, 'Deleted 1 key from a before b in shop'],
  ['range-delete', { prefix: 'a in {store}', deleted: 2 }, 'Deleted 2 keys under "a in {store}" in shop'],
  ['partial-restore', { prefix: '' }, 'Restored keys in shop from a backup'],
  [
    'store-update',
    { history: '1h', maxKeys: 'none' },
    'Changed the store shop (history: 1h; max keys: none)',
  ],
  ['range-delete', { prefix: 'a' }, 'range-delete (store: shop; prefix: a)'],
  ['constructor', { later: true }, 'constructor (store: shop; later: true)'],
])(
  'the dashboard describes an audit entry in one sentence: action %s, details %j',
  (action, details, sentence) => {
    expect(auditSentence({ action, store: 'shop', details })).toBe(sentence)
  },
)

it('describes a refused member removal as an attempt, not as done', () => {
  expect(auditSentence({ action: 'member-remove', details: { id: 'n2', outcome: 'refused' } })).toBe(
    'Asked to remove the member n2 (outcome: refused)',
  )
})

it('the dashboard\'s audit log calls a token of the internal type "component" a "service token"', () => {
  expect(auditSentence({ action: 'token-create', details: { name: 'web', type: 'component' } })).toBe(
    'Created the service token web',
  )
})

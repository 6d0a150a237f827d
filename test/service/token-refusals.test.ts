import { expect, it } from 'vitest'
import { parseTokenUpdate, type TokenPatch } from '../../src/service/input/new-token.ts'
import { requireSupportedFields } from '../../src/service/token-refusals.ts'
import { commandVersion } from '../../src/store/model/features.ts'

it.each<[string, TokenPatch]>([
  ['addStores', { addStores: [], removeStores: ['a'] }],
  ['removeStores', { removeStores: ['a'] }],
  ['mint', { mint: false }],
  ['quota', { stores: ['a'], quota: null }],
])('refuses the field %s by name until the upgrade from command version 11 has ended', (field, patch) => {
  const update = parseTokenUpdate(patch)
  expect(() => requireSupportedFields(update, 11)).toThrow(
    expect.objectContaining({
      code: 'invalid-request',
      field,
      detail: expect.stringContaining('--hold-upgrade'),
    }),
  )
  requireSupportedFields(update, commandVersion)
})

it('lets a cluster at command version 11 replace the grants of a minter', () => {
  expect(() => requireSupportedFields(parseTokenUpdate({ stores: ['a'], mint: true }), 11)).not.toThrow()
})

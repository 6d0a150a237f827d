// Tests that a refusal names the wrong field within each union of a request.

import { expect, it } from 'vitest'
import { NewToken, SettingsPatch } from '../../../src/api/schemas/admin.ts'
import { IncrementRequest } from '../../../src/api/schemas/keys.ts'
import { compileCheck } from '../../../src/api/schemas/validation.ts'

const refusal = (field: string, problem: string) => ({
  error: expect.objectContaining({ detail: expect.stringContaining(`The field ${field} ${problem}`) }),
})

it.each([
  ['Carts', 'stores.1', 'is not valid (Lower-case'],
  [{ store: 'carts:write' }, 'stores.1.store', 'is not valid (Lower-case'],
  [{ store: 7 }, 'stores.1.store', 'must be string'],
  [{ access: 'read' }, 'stores.1.store', 'is missing'],
  [
    { store: 'carts', access: 'write' },
    'stores.1.access',
    'must be equal to one of the allowed values: read',
  ],
  [{ store: 'carts', prefix: null }, 'stores.1.prefix', 'must be string'],
  [7, 'stores.1', 'must be string'],
])('the refusal of the grant %j names %s', (grant, field, problem) => {
  const check = compileCheck(NewToken, 'body')
  expect(check({ name: 'shop', stores: ['prices', grant] })).toEqual(refusal(field, problem))
})

it.each([
  [{ ttl: '5 days' }, 'ttl', 'is not valid (A number and a unit'],
  [{ maxKeys: '5' }, 'maxKeys', 'must be integer'],
  [{ maxKeys: 0 }, 'maxKeys', 'must be >= 1'],
  [{ userQuota: { maxKeys: '5', maxBytes: 5 } }, 'userQuota.maxKeys', 'must be integer'],
])('the refusal of the settings %j names %s', (settings, field, problem) => {
  expect(compileCheck(SettingsPatch, 'body')(settings)).toEqual(refusal(field, problem))
})

it.each([
  [1.5, 'must be integer'],
  [2 ** 53, 'must be <= 9007199254740991'],
  ['1.5', 'is not valid (An integer in decimal digits'],
])('the refusal of the delta %j says that it %s', (delta, problem) => {
  expect(compileCheck(IncrementRequest, 'body')({ delta })).toEqual(refusal('delta', problem))
})

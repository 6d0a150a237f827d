// Tests that a reader whose namespace has a key prefix sees keys without that prefix.

import { expect, it } from 'vitest'
import { itemOf } from '../../../src/store/reads/list.ts'
import { encodeRecord } from '../../../src/store/rows/record.ts'
import { recordKey } from '../../../src/store/rows/row-keys.ts'
import { bytes } from '../../support/state-fixtures.ts'

it("returns a key to the caller without the internal prefix of the caller's namespace", () => {
  const rowKey = recordKey(1, bytes('cart/a'))
  const record = { revision: 2, createdRevision: 1, expires: 5, contentType: 'text/plain', value: bytes('v') }
  const item = itemOf({ prefix: bytes('cart/') }, rowKey, encodeRecord(rowKey, record))
  expect(item).toEqual({ ...record, key: bytes('a') })
})

// A node can be upgraded during a restore, so these keys are part of the released format.

import { expect, it } from 'vitest'
import { restoreHeaderKey, restoreKey, restoreTokensKey } from '../../../src/store/rows/row-keys.ts'

it('the rows of a running restore have their released keys', () => {
  const keys = [restoreKey, restoreHeaderKey, restoreTokensKey(1)]
  expect(keys.map((key) => key.toString('hex'))).toEqual(['0900', '0901', '090200000001'])
})

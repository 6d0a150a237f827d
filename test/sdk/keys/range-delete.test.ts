// How a range of more than 100,000 keys is deleted in parts.

import { expect, it } from 'vitest'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { deleteRangeNonAtomic } from '../../../src/sdk/keys/range-delete.ts'
import type { Backend } from '../../../src/sdk/model/backend.ts'

it('a non-atomic deleteRange of more than 100,000 keys is split into several smaller range deletes', async () => {
  const keys = Array.from({ length: 100_001 }, (_, n) => `a/${100_000 + n}`)
  const parts: string[] = []
  const backend: Pick<Backend, 'list' | 'deleteRange'> = {
    async *list() {
      for (const key of keys) yield { key, revision: 1, contentType: 'text/plain' }
    },
    async deleteRange(_, { prefix, start, end }) {
      const deleted = keys.filter((key) => key >= start && key < end).length
      if (deleted > 100_000) throw new TrivetError('range-too-large', 'Too many keys')
      return { revision: parts.push(`${prefix} ${start} ${end}`), deleted }
    },
  }
  const range = { store: 'default', prefix: 'a/', start: '', end: 'a/3' }
  expect(await deleteRangeNonAtomic(backend as Backend, range, {})).toEqual({ revision: 3, deleted: 100_001 })
  expect(parts).toEqual(['a/ a/100000 a/150000', 'a/ a/150000 a/200000', 'a/ a/200000 a/3'])
})

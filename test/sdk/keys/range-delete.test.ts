// How a range that is too large for one request is deleted in parts.

import { describe, expect, it } from 'vitest'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { deleteRangeNonAtomic } from '../../../src/sdk/keys/range-delete.ts'
import type { Backend } from '../../../src/sdk/model/backend.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'

it('a non-atomic deleteRange of more than 100,000 keys is split into several smaller range deletes', async () => {
  const keys = Array.from({ length: 100_001 }, (_, n) => `a/${100_000 + n}`)
  const parts: string[] = []
  const backend: Pick<Backend, 'list' | 'deleteRange'> = {
    async *list() {
      yield keys.map((key) => ({ key, revision: 1, contentType: 'text/plain' }))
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

it('a range with too many bytes of keys is split too, so that each part can keep the history', async () => {
  const keys = Array.from({ length: 9000 }, (_, n) => `${10_000 + n}`.padEnd(4000, 'k'))
  const backend: Pick<Backend, 'list' | 'deleteRange'> = {
    async *list() {
      yield keys.map((key) => ({ key, revision: 1, contentType: 'text/plain' }))
    },
    async deleteRange(_, { start, end }, { keepHistory }) {
      expect(keepHistory).toBe(true)
      const deleted = keys.filter((key) => key >= start && key < end).length
      if (deleted * 4000 > formatLimits.rangeKeyBytes)
        throw new TrivetError('range-too-large', 'Too many bytes', { limit: formatLimits.rangeKeys })
      return { revision: 1, deleted }
    },
  }
  const range = { store: 'default', prefix: '', start: '', end: '2' }
  expect(await deleteRangeNonAtomic(backend as Backend, range, { keepHistory: true })).toMatchObject({
    deleted: 9000,
  })
})

describe('a range that is refused because of its expired keys', () => {
  const range = { store: 'default', prefix: 'a/', start: '', end: '' }

  function backendThatRefusesRanges(deletedKeys: string[]): Backend {
    const row = { revision: 1, contentType: 'text/plain' }
    return {
      async *list() {
        yield [{ ...row, key: 'a/1' }]
        yield [{ ...row, key: 'a/1/.lock/held', expires: new Date(1) }]
        yield [{ ...row, key: 'a/1/.lock/leased', expires: new Date(1), leased: true }]
      },
      deleteRange: () => Promise.reject(new TrivetError('range-too-large', 'Too many keys')),
      async run({ key }: { readonly key: string }) {
        deletedKeys.push(key)
        return { op: 'delete', revision: 2, deleted: true }
      },
    } as unknown as Backend
  }

  it('is deleted key by key, except for its locks', async () => {
    const deletedKeys: string[] = []
    expect(await deleteRangeNonAtomic(backendThatRefusesRanges(deletedKeys), range, {})).toEqual({
      revision: 2,
      deleted: 2,
      sparedLocks: 1,
    })
    expect(deletedKeys).toEqual(['a/1', 'a/1/.lock/leased'])
  })

  it('stays with keepHistory, because deletes of single keys could erase the history', async () => {
    await expect(
      deleteRangeNonAtomic(backendThatRefusesRanges([]), range, { keepHistory: true }),
    ).rejects.toMatchObject({ code: 'range-too-large' })
  })
})

// The operations of a store besides get and set: counters, TTLs, calls on many keys, ranges, and
// compare-and-swap.

import { describe, expect, it } from 'vitest'
import { z } from 'zod'
import { connect, type Store } from '../../../src/sdk/index.ts'
import { fakeStore, inHours } from '../../support/fake-cluster.ts'

const { server, store } = await fakeStore()

const in7h = { expires: inHours(7) }

describe('a counter', () => {
  it('increments a missing key from 0, and stays exact beyond 2^53', async () => {
    expect(await store.increment('n')).toBe(1n)
    expect(await store.increment('n', -3)).toBe(-2n)
    expect(await store.increment('n', 9_007_199_254_740_993n)).toBe(9_007_199_254_740_991n)
    expect(await store.getText('n')).toBe('9007199254740991')
  })

  it('rejects an overflow, a non-number and a failed condition', async () => {
    await store.set('n', String(2n ** 63n - 1n))
    await expect(store.increment('n')).rejects.toMatchObject({ code: 'overflow', status: 409 })
    await store.set('n', 'much')
    await expect(store.increment('n')).rejects.toMatchObject({ code: 'not-a-number' })
    await expect(store.increment('n', 1, { ifAbsent: true })).rejects.toMatchObject({
      code: 'condition-failed',
    })
    expect(await store.getText('n')).toBe('much')
  })

  it('counts an increment once when its response is lost', async () => {
    server.faults.push({ type: 'cutAfter' })
    expect(await store.increment('n', 5)).toBe(5n)
    expect(await store.getText('n')).toBe('5')
  })

  it('rejects a delta that is not an exact 64-bit integer before it sends anything', async () => {
    for (const delta of [0.5, Number.NaN, 2 ** 60, 2n ** 63n]) {
      await expect(store.increment('n', delta)).rejects.toMatchObject({
        code: 'invalid-request',
        field: 'delta',
      })
    }
    expect(server.seen).toEqual([])
  })
})

describe('the expiry of a key', () => {
  it('set gives a key a TTL, and touch renews or clears the TTL without changing the revision', async () => {
    const { revision } = await store.set('k', 'v', { ttl: '7h' })
    expect(await store.getEntry('k')).toMatchObject(in7h)
    expect(await store.touch('k', { ttl: 'none' })).toEqual({})
    expect(await store.getEntry('k')).not.toHaveProperty('expires')
    expect(await store.touch('k', { ttl: 25_200_000 })).toEqual(in7h)
    expect(await store.getEntry('k')).toMatchObject({ revision, ...in7h })
  })

  it('touch() of a missing key returns undefined, but fails with condition-failed if it has ifRevision', async () => {
    expect(await store.touch('k', { ttl: '7h' })).toBeUndefined()
    await expect(store.touch('k', { ttl: '7h', ifRevision: 3 })).rejects.toMatchObject({
      code: 'condition-failed',
      revision: 0,
    })
  })

  it('set and setMany accept a fixed expiry time, and reject an invalid one', async () => {
    const until = { expires: new Date(Date.now() + 3_600_000) }
    await store.set('k', 'v', until)
    expect(await store.getEntry('k')).toMatchObject(until)
    await store.setMany([{ key: 'many', value: 'v', ...until }])
    expect(await store.getEntry('many')).toMatchObject(until)
    const wrong = [new Date(Number.NaN), new Date(0), new Date(2 ** 48 - 1), '2030-01-01' as never]
    for (const expires of wrong) {
      await expect(store.set('k', 'v', { expires })).rejects.toMatchObject({ field: 'expires' })
    }
    await expect(store.set('k', 'v', { ttl: '7h', ...until })).rejects.toMatchObject({ field: 'expires' })
  })

  it('rejects a ttl that is not a duration', async () => {
    for (const ttl of ['soon', 0, -1, 1.5, '7 s']) {
      await expect(store.set('k', 'v', { ttl })).rejects.toMatchObject({
        code: 'invalid-request',
        field: 'ttl',
      })
    }
  })
})

describe('many keys', () => {
  it('getMany returns the values in order, from one transaction', async () => {
    await store.setMany([
      ['b', 'two'],
      { key: 'a', value: Uint8Array.of(1), contentType: 'image/png', ttl: '7h' },
    ])
    const [b, missing, a, again] = await store.getMany(['b', 'missing', 'a', 'b'])
    expect([b, missing, a, again]).toEqual([
      new TextEncoder().encode('two'),
      undefined,
      Uint8Array.of(1),
      new TextEncoder().encode('two'),
    ])
    expect(await store.getEntry('a')).toMatchObject({ contentType: 'image/png', ...in7h })
    expect(server.seen.map(({ path }) => path).slice(0, 2)).toEqual(['/v1/transactions', '/v1/transactions'])
  })

  it('setMany and deleteMany write all their keys at a single revision', async () => {
    const { revision } = await store.setMany([
      ['a', '1'],
      ['b', '2'],
    ])
    expect((await store.getEntry('a'))?.revision).toBe(revision)
    expect((await store.getEntry('b'))?.revision).toBe(revision)
    expect(await store.existsMany(['a', 'missing', 'b'])).toEqual([true, false, true])
    expect(await store.deleteMany(['a', 'missing', 'b'])).toEqual({
      revision: revision + 1,
      deleted: 2,
      existed: [true, false, true],
    })
  })

  it('getMany and deleteMany reject more than 1,000 keys by default, before they send anything', async () => {
    const keys = Array.from({ length: 1001 }, (_, index) => String(index))
    await expect(store.getMany(keys)).rejects.toMatchObject({
      code: 'invalid-request',
      limit: 1000,
      actual: 1001,
    })
    await expect(store.deleteMany(keys)).rejects.toMatchObject({ limit: 1000 })
    expect(server.seen).toEqual([])
    expect(await store.getMany(keys.slice(1))).toHaveLength(1000)
  })

  it('operations on many keys accept more than 1,000 keys with atomic: false', async () => {
    const keys = Array.from({ length: 2500 }, (_, index) => String(index))
    const nonAtomic = { atomic: false }
    const { revision } = await store.setMany(
      keys.map((key) => [key, key]),
      nonAtomic,
    )
    expect((await store.getEntry('2499'))?.revision).toBe(revision)
    expect(await store.getMany(['missing', ...keys], nonAtomic)).toEqual([
      undefined,
      ...keys.map((key) => new TextEncoder().encode(key)),
    ])
    await store.delete('7')
    expect(await store.existsMany(keys, nonAtomic)).toEqual(keys.map((key) => key !== '7'))
    const { deleted, existed } = await store.deleteMany(keys, nonAtomic)
    expect([deleted, existed.indexOf(false)]).toEqual([2499, 7])
    expect(server.seen.map(({ path }) => path)).not.toContain('/v1/transactions')
    // The operations still share requests.
    expect(server.seen.length).toBeLessThan(100)
  })

  it('deleteRange deletes a prefix in one request, and needs all: true to delete every key', async () => {
    await store.setMany(['a/1', 'a/2', 'b'].map((key) => [key, '']))
    expect(await store.deleteRange({ prefix: 'a/' })).toMatchObject({ deleted: 2 })
    await expect(store.deleteRange({ prefix: '' })).rejects.toMatchObject({ field: 'prefix' })
    expect(await store.deleteRange({ all: true })).toMatchObject({ deleted: 1 })
    expect(server.seen.filter(({ method }) => method === 'DELETE').map(({ path }) => path)).toEqual([
      '/v1/stores/default/keys?prefix=a%2F',
      '/v1/stores/default/keys?all=true',
    ])
  })
})

describe('a range that is too large to be deleted at once', () => {
  it('deleteRange falls back to deleting the keys individually if the range is too large, but only with atomic: false', async () => {
    const keys = Array.from({ length: 1200 }, (_, index) => `a/${index}`)
    await store.setMany(
      ['b', ...keys].map((key) => [key, '']),
      { atomic: false },
    )
    const tooLarge = { type: 'refuse', status: 413, code: 'range-too-large' } as const
    const on = ({ method }: { readonly method: string }) => method === 'DELETE'
    server.faults.push({ ...tooLarge, on }, { ...tooLarge, on })
    await expect(store.deleteRange({ prefix: 'a/' })).rejects.toMatchObject({ code: 'range-too-large' })
    const { deleted } = await store.deleteRange({ prefix: 'a/' }, { atomic: false })
    expect(deleted).toBe(1200)
    expect(await store.existsMany(['a/0', 'b'])).toEqual([false, true])
  })

  it.each<[string, number, (store: Store) => Pick<Store, 'deleteRange'>]>([
    ['in smaller ranges', 2000, (store) => store],
    ['key by key', 100_000, (store) => store],
    ['through a typed store', 2000, (store) => store.typed(z.string())],
  ])(
    'a delete %s has the outcome none only if it is refused before its first part',
    async (_, limit, viewOf) => {
      const entries = Array.from({ length: 1001 }, (_, index) => [`a/${1000 + index}`, ''] as const)
      await store.setMany(entries, { atomic: false })
      for (const [refusedFrom, outcome] of [
        [1001, 'none'],
        [1, 'unknown'],
      ] as const) {
        await using refused = connect({
          endpoints: [server.url],
          token: 'secret',
          async fetch(url, request) {
            if (request.method === 'GET' || url.endsWith('/sessions')) return fetch(url, request)
            if (/\?prefix=a%2F(&locks=spare)?$/.test(url))
              return Response.json({ code: 'range-too-large', limit }, { status: 413 })
            if ((await store.count()).count > refusedFrom) return fetch(url, request)
            return Response.json({ code: 'overloaded' }, { status: 429, headers: { 'retry-after': '60' } })
          },
        })
        await expect(
          viewOf(refused.store(store.name)).deleteRange({ prefix: 'a/' }, { atomic: false }),
        ).rejects.toMatchObject({ code: 'overloaded', outcome })
      }
    },
  )
})

it('a half-done call rejects with the error of its token function', async () => {
  const loggedOut = new Error('Log in again')
  let callCount = 0
  const token = async () => (++callCount === 1 ? 'secret' : Promise.reject(loggedOut))
  await using client = connect({ endpoints: [server.url], token })
  const entries = Object.entries({ first: '', second: '' })
  await expect(client.store(store.name).setMany(entries, { atomic: false })).rejects.toBe(loggedOut)
  expect(await store.existsMany(['first', 'second'])).toEqual([true, false])
})

it('a final refusal of a half-done call invites no retry', async () => {
  const entries = Object.entries({ first: '', ['k'.repeat(5000)]: '' })
  await expect(store.setMany(entries, { atomic: false })).rejects.toMatchObject({
    retryable: false,
    outcome: 'partial',
  })
})

describe('compare and swap', () => {
  it('swap() fails if the key has changed since it was read, and returns a new handle with which a retry succeeds', async () => {
    await store.set('k', 'a')
    const cas = store.cas('k')
    expect((await cas.current())?.value).toEqual(new TextEncoder().encode('a'))
    // The value is changed and changed back, so only the revision differs.
    await store.set('k', 'b')
    await store.set('k', 'a')
    const result = await cas.swap('c')
    expect(result.swapped).toBe(false)
    expect(await store.getText('k')).toBe('a')
    if (result.swapped) return
    await result.cas.current()
    expect(await result.cas.swap('c')).toEqual({ swapped: true, revision: expect.any(Number) })
    expect(await store.getText('k')).toBe('c')
  })

  it('if the key was missing when it was read, swap() succeeds only if the key is still missing', async () => {
    const cas = store.cas('k')
    expect(await cas.current()).toBeUndefined()
    await store.set('k', 'other')
    expect((await cas.swap('mine')).swapped).toBe(false)
    expect(await store.getText('k')).toBe('other')
    await store.delete('k')
    expect((await store.cas('k').swap('mine')).swapped).toBe(true)
  })

  it('a compare-and-swap handle keeps returning the entry that it read first, even after the key changes', async () => {
    await store.set('k', 'a')
    const cas = store.cas('k')
    const first = await cas.current()
    await store.set('k', 'b')
    expect(await cas.current()).toBe(first)
    expect((await cas.swap('c')).swapped).toBe(false)
  })

  it('swap() throws an error such as value-too-large, instead of reporting a conflict', async () => {
    server.faults.push({
      type: 'refuse',
      status: 413,
      code: 'value-too-large',
      on: ({ method }) => method === 'PUT',
    })
    await expect(store.cas('k').swap('v')).rejects.toMatchObject({ code: 'value-too-large' })
  })
})

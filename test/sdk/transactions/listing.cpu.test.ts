// Listings inside `transact`, in virtual time.

import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { z } from 'zod'
import {
  type Client,
  check,
  type GetRangeOptions,
  op,
  type Store,
  type Transaction,
} from '../../../src/sdk/index.ts'
import { Listing } from '../../../src/sdk/transactions/listing.ts'
import { type Cluster, simulate } from '../../../src/testing/index.ts'
import { Random } from '../../../src/testing/simulator/random.ts'

type Fixture = { readonly cluster: Cluster; readonly client: Client; readonly rival: Store }

const store = 'default'

function onOneNode(test: (fixture: Fixture) => Promise<void>) {
  return async () => {
    await simulate({ nodes: 1 }, (cluster) =>
      test({ cluster, client: cluster.client(), rival: cluster.client('rival').store(store) }),
    )
  }
}

/** Counts the runs of a function in whose first run `change` happens between `read` and the commit. */
async function countRuns(
  client: Client,
  read: (tx: Transaction) => Promise<unknown>,
  change: () => Promise<unknown>,
): Promise<number> {
  let runs = 0
  await client.transact(async (tx) => {
    await read(tx)
    if (++runs === 1) await change()
    tx.set(store, 'result', '')
  })
  return runs
}

it(
  'a function runs again exactly if the part of the range that it has read changes (rule 41)',
  onOneNode(async ({ client, rival }) => {
    const all = { prefix: 'r/' }
    const cases: [string, GetRangeOptions, () => Promise<unknown>, number][] = [
      ['insert', all, () => rival.set('r/3', ''), 2],
      ['insert into an empty range', { prefix: 'r/3' }, () => rival.set('r/3', ''), 2],
      ['change', all, () => rival.set('r/2', 'new'), 2],
      ['delete', all, () => rival.delete('r/2'), 2],
      ['replacement', all, () => rival.delete('r/2').then(() => rival.set('r/3', '')), 2],
      ['range delete', all, () => rival.deleteRange({ prefix: 'r/2' }), 2],
      ['expiry', all, () => rival.touch('r/2', { ttl: 50 }).then(() => sleep(60)), 2],
      ['renewal', all, () => rival.touch('r/2', { ttl: '1h' }), 1],
      ['write outside', all, () => rival.set('r0', ''), 1],
      ['insert after the limit', { ...all, limit: 2 }, () => rival.set('r/4\0', ''), 1],
      ['insert before the limit', { ...all, limit: 2 }, () => rival.set('r/3', ''), 2],
      ['change at the limit', { ...all, limit: 2 }, () => rival.set('r/4', 'new'), 2],
      ['insert below an unfilled limit', { ...all, limit: 4 }, () => rival.set('r/9', ''), 2],
      ['insert after a reversed limit', { ...all, limit: 2, reverse: true }, () => rival.set('r/3', ''), 1],
      ['insert before a reversed limit', { ...all, limit: 2, reverse: true }, () => rival.set('r/9', ''), 2],
      ['delete at a reversed limit', { ...all, limit: 2, reverse: true }, () => rival.delete('r/4'), 2],
    ]
    for (const [name, range, change, runs] of cases) {
      await rival.deleteRange(all)
      for (const key of ['r/2', 'r/4', 'r/6']) await rival.set(key, '')
      expect([name, await countRuns(client, (tx) => tx.getRange(store, range), change)]).toEqual([name, runs])
    }
  }),
)

it(
  'a function runs again if the lease of a listed key ends',
  onOneNode(async ({ client, rival }) => {
    const lease = await client.lease('10s')
    await rival.set('r/1', '', { lease })
    await rival.set('r/2', '')
    const read = (tx: Transaction) => tx.getRange(store, { prefix: 'r/' })
    expect(await countRuns(client, read, () => lease.revoke())).toBe(2)
  }),
)

it(
  "a listing shows what a listing after the commit shows, with the transaction's own writes and in the order of bytes",
  onOneNode(async ({ client, rival }) => {
    const random = new Random(1)
    const keys = ['', 'a', 'a\0', 'a/1', 'a/2', 'b', '\uffff', '\u{1f600}', 'z'.repeat(1024)]
    const maybe = <T>(choices: readonly T[]) => (random.happens(0.5) ? random.pick(choices) : undefined)
    const textOf = ({ key, value }: { key: string; value: Uint8Array }) => `${key}=${Buffer.from(value)}`
    for (let round = 0; round < 150; round++) {
      const [prefix, start, end] = [maybe(['', 'a', 'a/']), maybe(keys), maybe(keys)]
      const range = { prefix, start, end, limit: maybe([1, 2, 3, 7]), reverse: random.happens(0.5) }
      let runs = 0
      const listed = await client.transact(async (tx) => {
        runs += 1
        for (let left = random.below(6); left > 0; left--) {
          const key = random.pick(keys)
          if (random.happens(0.4)) tx.delete(store, key)
          else if (random.happens(0.3)) tx.increment(store, key)
          else tx.set(store, key, String(round))
        }
        return tx.getRange(store, range)
      })
      const stored = await Array.fromAsync(rival.entries(range), textOf)
      expect({ range, runs, entries: listed.map(textOf) }).toEqual({ range, runs: 1, entries: stored })
    }
  }),
)

it(
  'a get of a key that a listing covers repeats what the listing has found',
  onOneNode(async ({ client, rival }) => {
    await rival.set('r/1', 'old')
    const seen: unknown[] = []
    await client.transact(async (tx) => {
      await tx.getRange(store, { prefix: 'r/' })
      await rival.setMany([
        ['r/1', 'new'],
        ['r/2', 'new'],
      ])
      seen.push(await tx.getText(store, 'r/1'), await tx.getText(store, 'r/2'))
    })
    expect(seen).toEqual(['old', undefined])
  }),
)

it(
  'a renewal conflicts with a getEntry of a key that a listing covers',
  onOneNode(async ({ client, rival }) => {
    await rival.set('r/1', '', { ttl: '1m' })
    const read = (tx: Transaction) =>
      tx.getRange(store, { prefix: 'r/' }).then(() => tx.getEntry(store, 'r/1'))
    expect(await countRuns(client, read, () => rival.touch('r/1', { ttl: '1h' }))).toBe(2)
  }),
)

it(
  'a function that copies the expiry of a listed key does not undo a renewal',
  onOneNode(async ({ client, rival }) => {
    const typed = rival.typed(z.number(), { prefix: 'r/' })
    const copies: Record<string, (tx: Transaction, renew: () => Promise<void>) => Promise<void>> = {
      async expires(tx, renew) {
        const [entry] = await tx.getRange(store, { prefix: 'r/' })
        await renew()
        tx.set(store, 'r/1', '2', { expires: entry?.expires })
      },
      async 'a move in a typed store'(tx, renew) {
        const [entry] = await tx.getRange(typed)
        await renew()
        tx.delete(typed, '1')
        tx.set(typed, '2', 2, { ttl: Number(entry?.expires) - Date.now() })
      },
    }
    for (const [name, copy] of Object.entries(copies)) {
      await rival.set('r/1', '1', { ttl: '1m' })
      let runs = 0
      await client.transact((tx) =>
        copy(tx, async () => {
          if (++runs === 1) await rival.touch('r/1', { ttl: '1h' })
        }),
      )
      const [entry] = (await rival.list({ prefix: 'r/' })).entries
      expect(Number(entry?.expires) - Date.now(), name).toBeGreaterThan(3_000_000)
    }
  }),
)

it(
  'a renewal of a listed key is no conflict unless the function reads its expiry and writes the key',
  onOneNode(async ({ client, rival }) => {
    const keys = Array.from({ length: 999 }, (_, at) => `r/${at}`)
    await rival.setMany(
      keys.map((key) => [key, '']),
      { ttl: '1m' },
    )
    const renew = () => rival.touch('r/1', { ttl: '1h' })
    const list = (tx: Transaction) => tx.getRange(store, { prefix: 'r/' })
    expect(await countRuns(client, (tx) => list(tx).then((entries) => structuredClone(entries)), renew)).toBe(
      1,
    )
    const deleteAll = async (tx: Transaction) => {
      for (const { key } of await list(tx)) tx.delete(store, key)
    }
    const copyAll = client.transact(async (tx) => {
      for (const { key, expires } of await list(tx)) tx.set(store, key, '', { expires })
    })
    await expect(copyAll).rejects.toThrow('must read at most 1000 keys')
    expect(await countRuns(client, deleteAll, renew)).toBe(1)
  }),
)

it(
  'a key whose expiry the function reads in two listings counts as one read',
  onOneNode(async ({ client, rival }) => {
    await rival.setMany(
      Array.from({ length: 500 }, (_, at) => [`r/${at}`, '']),
      { ttl: '1m' },
    )
    const copyTwice = async (tx: Transaction) => {
      const listings = [
        await tx.getRange(store, { prefix: 'r/' }),
        await tx.getRange(store, { prefix: 'r/' }),
      ]
      for (const { key, expires } of listings.flat()) tx.set(store, key, '', { expires })
    }
    expect(await countRuns(client, copyTwice, () => rival.touch('r/1', { ttl: '1h' }))).toBe(2)
  }),
)

it(
  'a function that only reads gets a listing and a key from one revision',
  onOneNode(async ({ client, rival }) => {
    let runs = 0
    const [entries, total] = await client.transact(async (tx) => {
      const listed = await tx.getRange(store, { prefix: 'r/' })
      if (++runs === 1)
        await client
          .transaction()
          .onSuccess(op.set(store, 'r/1', ''), op.increment(rival, 'total'))
          .commit()
      return [listed, await tx.getText(store, 'total')] as const
    })
    expect([entries.length, total]).toEqual([1, '1'])
  }),
)

it(
  'a retry that only reads gets a listing and its prefetched keys from one revision',
  onOneNode(async ({ client, rival }) => {
    let runs = 0
    const sizes = await client.transact(async (tx) => {
      const [total] = await Promise.all(['total', 'other'].map((key) => tx.getText(store, key)))
      if (++runs <= 2) await Promise.all([rival.set(`r/${runs}`, ''), rival.increment('total')])
      return [Number(total), (await tx.getRange(store, { prefix: 'r/' })).length]
    })
    expect(sizes).toEqual([2, 2])
  }),
)

it(
  'a listing neither shows nor covers the keys of another store',
  onOneNode(async ({ client }) => {
    await client.createStore({ name: 'other' })
    await client.store('other').set('r/1', 'stored')
    const seen = await client.transact(async (tx) => {
      tx.set('other', 'r/2', '')
      return [await tx.getRange(store, { prefix: 'r/' }), await tx.getText('other', 'r/1')]
    })
    expect(seen).toEqual([[], 'stored'])
  }),
)

it('a listing requires its newest key, because a restore may bring back an older value (rule 41)', () => {
  const entries = [4, 9, 2].map((revision, at) => ({
    key: `r/${at}`,
    revision,
    value: new Uint8Array(),
    contentType: '',
  }))
  const listing = new Listing(store, { prefix: 'r/', start: '', end: '' }, entries)
  expect(listing.conditions()).toContainEqual(check.revision(store, 'r/1', 9))
})

it(
  'a typed store lists its own keys through its schema, and its locks use up no limit',
  onOneNode(async ({ client, rival }) => {
    const scores = client.store(store).typed(z.object({ points: z.number() }), { prefix: 'scores/' })
    await rival.set('scores0', 'not JSON')
    await using _lock = await rival.lock('scores/a')
    for (const key of ['b', 'c', 'd']) await rival.setJson(`scores/${key}`, { points: 1 })
    const entries = await client.transact(async (tx) => {
      tx.set(scores, 'b', { points: 2 })
      return [...(await tx.getRange(scores, { limit: 2 })), ...(await tx.getRange(scores, { start: 'd' }))]
    })
    expect(entries.map(({ key, value }) => `${key}${value.points}`)).toEqual(['b2', 'c1', 'd1'])
    expect(await client.transact((tx) => tx.getRange(scores, { end: 'c' }))).toMatchObject([{ key: 'b' }])
    await rival.setJson('scores/e', { points: 'many' })
    await expect(client.transact((tx) => tx.getRange(scores))).rejects.toMatchObject({ name: 'SchemaError' })
  }),
)

it(
  'a listing of several pages is checked from its first key on',
  onOneNode(async ({ client, rival }) => {
    await rival.setMany(
      Array.from({ length: 2500 }, (_, n) => [`r/${1000 + n}`, ''] as const),
      { atomic: false },
    )
    const lengths: number[] = []
    const read = async (tx: Transaction) => lengths.push((await tx.getRange(store, { prefix: 'r/' })).length)
    await countRuns(client, read, () => rival.delete('r/1000'))
    expect(lengths).toEqual([2500, 2499])
  }),
)

it(
  'a listing that is not awaited, or has an option that would be ignored, fails the transaction',
  onOneNode(async ({ client }) => {
    const refusalOf = (run: (tx: Transaction) => unknown) => client.transact(run).catch(String)
    expect(await refusalOf((tx) => void tx.getRange(store).catch(() => {}))).toMatch('await all of its calls')
    expect(await refusalOf((tx) => tx.getRange(store, { at: 1 } as object))).toMatch('at is not an option')
    expect(await refusalOf((tx) => tx.getRange(store, { limit: 0 }))).toMatch('limit must be')
    expect(() => check.range(store, { count: 0 } as never)).toThrow('maxRevision must be a whole number')
  }),
)

it('16 callers book random intervals while the leader crashes, and no two bookings overlap (rule 41)', async () => {
  await simulate({ nodes: 3 }, async (cluster) => {
    const random = new Random(1)
    const booked: string[] = []
    const book = async (client: Client) => {
      const from = 1000 + random.below(300)
      const to = from + 1 + random.below(20)
      const isBooked = await client.transact(async (tx) => {
        const [last] = await tx.getRange(store, { prefix: 'b/', end: `b/${to}`, reverse: true, limit: 1 })
        if (last !== undefined && Number(last.text()) > from) return false
        tx.set(store, `b/${from}`, String(to))
        return true
      })
      if (isBooked && booked.push(`b/${from}=${to}`) === 10) await cluster.kill(await cluster.leader())
    }
    await Promise.all(
      Array.from({ length: 16 }, async (_, caller) => {
        const client = cluster.client(`caller-${caller}`)
        for (let left = 8; left > 0; left--) await book(client)
      }),
    )
    const bookings = await Array.fromAsync(cluster.client().store(store).entries())
    expect(bookings.map((entry) => `${entry.key}=${entry.text()}`)).toEqual(booked.sort())
    const times = bookings.flatMap((entry) => [Number(entry.key.slice(2)), Number(entry.text())])
    expect(times).toEqual(times.toSorted())
    expect(bookings.length).toBeGreaterThan(15)
  })
})

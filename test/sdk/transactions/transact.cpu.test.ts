// `update`, `transact` and `register` under contention and faults, in virtual time.

import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { z } from 'zod'
import {
  type Client,
  check,
  connect,
  type Entry,
  type Fetch,
  op,
  SchemaError,
  type Store,
  type Transaction,
} from '../../../src/sdk/index.ts'
import { type Cluster, type SimulateOptions, simulate } from '../../../src/testing/index.ts'

type Fixture = {
  readonly cluster: Cluster
  readonly client: Client
  readonly store: Store
  readonly rival: Store
}

function onOneNode(test: (fixture: Fixture) => Promise<void>, options: SimulateOptions = {}) {
  return async () => {
    await simulate({ nodes: 1, ...options }, (cluster) => {
      const client = cluster.client()
      const rival = cluster.client('rival').store('default')
      return test({ cluster, client, store: client.store('default'), rival })
    })
  }
}

const plusOne = (entry: Entry | undefined) => String(Number(entry?.text() ?? 0) + 1)
const never = () => new Promise<never>(() => {})

async function addOne(tx: Transaction): Promise<void> {
  tx.set('default', 'n', plusOne(await tx.getEntry('default', 'n')))
}

describe.each([
  [
    'update',
    (client: Client, onAttempt: () => unknown, options = {}) =>
      client.store('default').update(
        'n',
        async (entry) => {
          await onAttempt()
          return plusOne(entry)
        },
        options,
      ),
  ],
  [
    'transact',
    (client: Client, onAttempt: () => unknown, options = {}) =>
      client.transact(async (tx) => {
        await addOne(tx)
        await onAttempt()
      }, options),
  ],
])('a read-modify-write with the method: %s', (_, count) => {
  it(
    '50 concurrent updates of one key all succeed with few retries, whether they come from one client or from 50',
    onOneNode(async ({ cluster, client, store }) => {
      for (const [clientOf, maxAttempts] of [
        [() => client, 100],
        [() => cluster.client(), 500],
      ] as const) {
        let attempts = 0
        await Promise.all(Array.from({ length: 50 }, () => count(clientOf(), () => attempts++)))
        expect(attempts).toBeLessThan(maxAttempts)
      }
      expect(await store.getText('n')).toBe('100')
    }),
  )

  it(
    "a lost response neither applies the write twice nor runs the caller's function again",
    onOneNode(async ({ cluster, client, store, rival }) => {
      await store.set('n', '0')
      let attempts = 0
      cluster.loseResponse('client')
      await count(client, () => attempts++)
      cluster.loseResponse('client', { for: '6s' })
      await expect(count(client, () => attempts++)).rejects.toMatchObject({ code: 'outcome-unknown' })
      expect([attempts, await rival.getText('n')]).toEqual([2, '2'])
    }),
  )

  it(
    'writes nothing after a timeout, an abort or a close of the client',
    onOneNode(async ({ client, rival }) => {
      const interfere = () => rival.set('n', '7')
      await expect(count(client, interfere, { timeout: '1s' })).rejects.toMatchObject({
        code: 'deadline-exceeded',
        field: 'timeout',
      })
      const aborter = new AbortController()
      const hanging = count(client, never, { signal: aborter.signal })
      await sleep(100)
      aborter.abort('enough')
      await expect(hanging).rejects.toBe('enough')
      await expect(count(client, () => client.close().then(interfere))).rejects.toMatchObject({
        code: 'invalid-store',
      })
      expect(await rival.getText('n')).toBe('7')
    }),
  )

  it(
    'does not deadlock when its function updates the same key',
    onOneNode(async ({ client, store }) => {
      let attempts = 0
      await count(client, () => attempts++ < 2 && store.update('n', plusOne))
      expect(await store.getText('n')).toBe('3')
    }),
  )
})

describe('update', () => {
  it(
    'update() keeps a TTL that another client renews during the update, unless update() gets its own ttl option',
    onOneNode(async ({ store, rival }) => {
      await store.set('n', '0', { ttl: '1m', contentType: 'text/x-count' })
      let renewed: Date | undefined
      await store.update('n', async (entry) => {
        renewed = (await rival.touch('n', { ttl: '1h' }))?.expires
        return plusOne(entry)
      })
      expect(await store.getEntry('n')).toMatchObject({ expires: renewed, contentType: 'text/x-count' })
      await store.update('n', plusOne, { ttl: 'none' })
      expect(await store.getEntry('n')).not.toHaveProperty('expires')
    }),
  )
})

describe('transact', () => {
  it(
    'runs its function again if another transaction creates a key that the function found missing',
    onOneNode(async ({ client, store }) => {
      const claim = (own: string, other: string) =>
        client.transact(async (tx) => {
          if (!(await tx.exists(store, other))) tx.set(store, own, '')
        })
      await Promise.all([claim('a', 'b'), claim('b', 'a')])
      expect((await store.count()).count).toBe(1)
    }),
  )

  // The result of the first run is discarded, even if it is an error.
  it(
    "transact() runs its function again if a concurrent write made the function's reads inconsistent",
    onOneNode(async ({ client, store, rival }) => {
      for (const throws of [false, true]) {
        await store.setMany([
          ['a', '0'],
          ['b', '0'],
        ])
        let attempts = 0
        const isEqual = await client.transact(async (tx) => {
          const a = await tx.getText(store, 'a')
          attempts += 1
          await rival.setMany(['a', 'b'].map((key) => [key, String(attempts)]))
          const b = await tx.getText(store, 'b')
          if (throws && a !== b) throw new Error('torn')
          return a === b
        })
        expect([isEqual, attempts]).toEqual([true, 2])
      }
    }),
  )

  it(
    "a transaction's reads see its own uncommitted writes, and nothing is written if its function throws",
    onOneNode(async ({ client, store }) => {
      await store.set('old', 'v', { ttl: '1h' })
      const write = async (tx: Transaction) => {
        tx.delete(store, 'old')
        tx.set(store, 'new', 'first', { ttl: '1h' })
        const seen = [await tx.exists(store, 'old'), await tx.getText(store, 'new')]
        for (const key of ['old', 'new']) tx.set(store, key, 'second', { ttl: 'keep' })
        return seen
      }
      await expect(client.transact((tx) => write(tx).then(() => Promise.reject('no')))).rejects.toBe('no')
      expect(await store.getText('old')).toBe('v')
      expect(await client.transact(write)).toEqual([false, 'first'])
      const { entries } = await store.list()
      expect(entries.map((entry) => [entry.key, entry.text(), 'expires' in entry])).toEqual([
        ['new', 'second', true],
        ['old', 'second', false],
      ])
      const late = await client.transact((tx) => tx)
      expect(() => late.delete(store, 'new')).toThrow('The transaction has ended')
    }),
  )

  it(
    'rejects, and commits nothing, if its function returns without awaiting one of its reads',
    onOneNode(async ({ client, store }) => {
      const late: Promise<unknown>[] = []
      const transfer = client.transact(async (tx) => {
        tx.set(store, 'debit', '3')
        late.push(addOne(tx).catch((error: unknown) => error))
      })
      const misuse = { code: 'invalid-request', message: expect.stringContaining('await all') }
      await expect(transfer).rejects.toMatchObject(misuse)
      expect([await Promise.all(late), (await store.count()).count]).toMatchObject([[misuse], 0])
    }),
  )

  it(
    'transact and transaction() refuse a store handle of another cluster',
    onOneNode(async ({ cluster, client, store }) => {
      const clientOf = (fetch: Fetch) =>
        connect({ endpoints: ['http://127.0.0.1:1'], token: cluster.token, fetch })
      const staging = clientOf(async () => Response.json({ id: 'another' })).store('default')
      const unreachable = clientOf(() => Promise.reject(new TypeError('fetch failed'))).store('default')
      for (const call of [
        () => client.transact((tx) => tx.set(staging, 'k', '1')),
        () => client.transact((tx) => tx.set(unreachable, 'k', '1')),
        () => client.transact((tx) => tx.set(staging.typed(z.number()), 'k', 1)),
        () => client.transact((tx) => tx.get(staging, 'k')),
        () =>
          client
            .transaction()
            .onSuccess(op.set(staging, 'k', '1'))
            .commit(),
        () => client.transaction().if(check.absent(staging, 'k')).commit(),
      ])
        await expect(call()).rejects.toMatchObject({ code: 'invalid-request', field: 'store' })
      expect(await store.exists('k')).toBe(false)
      await cluster.client('with other endpoints').transact((tx) => tx.set(store, 'k', '1'))
    }),
  )

  it(
    'tx.increment() does not conflict with a concurrent increment, and later reads in the transaction see the sum',
    onOneNode(async ({ client, store, rival }) => {
      let attempts = 0
      await client.transact(async (tx) => {
        attempts += 1
        for (let count = 0; count < 1001; count++) tx.increment(store, 'n')
        await rival.increment('n', 9)
      })
      const seen = await client.transact(async (tx) => {
        tx.increment(store, 'n', -10n)
        tx.set(store, 'set', '5')
        tx.increment(store, 'set')
        tx.increment(store, 'new', 1, { ttl: '1h' })
        tx.set(store, 'new', '7', { ttl: 'keep' })
        return Promise.all(['n', 'set', 'new'].map((key) => tx.getText(store, key)))
      })
      const entries = await Promise.all(['n', 'set', 'new'].map((key) => store.getEntry(key)))
      expect([attempts, seen]).toEqual([1, ['1000', '6', '7']])
      expect(entries.map((entry) => entry?.text())).toEqual(seen)
      expect(entries[2]?.expires).toBeDefined()
      for (const [text, code] of [
        ['much', 'not-a-number'],
        [String(2n ** 63n - 1n), 'overflow'],
      ] as const) {
        for (const reads of [false, true]) {
          const failing = client.transact(async (tx) => {
            tx.set(store, 'n', text)
            tx.increment(store, 'n')
            if (reads) await tx.get(store, 'n')
          })
          await expect(failing).rejects.toMatchObject({ code })
        }
      }
      expect(await store.getText('n')).toBe('1000')
    }),
  )

  it(
    "transactDetailed() returns the commit's revision, so that the caller can wait until a mirror shows the write",
    onOneNode(async ({ client, store }) => {
      const mirror = await store.mirror()
      await mirror.waitFor((await client.transactDetailed(() => {})).revision)
      const { revision } = await client.transactDetailed(addOne)
      await mirror.waitFor(revision)
      expect(mirror.get('n')?.revision).toBe(revision)
      expect(await client.transactDetailed((tx) => tx.getText(store, 'n'))).toEqual({ result: '1', revision })
    }),
  )

  it(
    'a transaction may have 1,000 reads and 1,000 writes, but no more',
    onOneNode(async ({ client, store }) => {
      const run = (reads: number, writes: number) =>
        client.transact(async (tx) => {
          await tx.getMany(
            store,
            Array.from({ length: reads }, (_, at) => `k${at}`),
          )
          for (let at = 0; at < writes; at++) tx.set(store, `k${at}`, '')
        })
      for (const refused of [() => run(1001, 1), () => run(1, 1001)])
        await expect(refused()).rejects.toMatchObject({ code: 'invalid-request', limit: 1000 })
      expect((await store.count()).count).toBe(0)
      await run(1000, 1000)
      expect((await store.count()).count).toBe(1000)
    }),
  )

  it(
    'a transaction works with a read-only grant, and is denied anything beyond its grants',
    onOneNode(
      async ({ cluster, store }) => {
        await store.setMany([
          ['ann/a', '1'],
          ['ann/b', '2'],
        ])
        const client = cluster.client('ann', { token: cluster.tokens['ann'] })
        const own = client.store('default').typed(z.number(), { prefix: 'ann/' })
        expect(await client.transact((tx) => tx.getMany(own, ['a', 'b', 'c']))).toEqual([1, 2, undefined])
        const denied = { code: 'access-denied' }
        await expect(client.transact((tx) => tx.get('default', 'bob/a'))).rejects.toMatchObject(denied)
        await expect(client.transact((tx) => tx.set(own, 'a', 3))).rejects.toMatchObject(denied)
      },
      { tokens: [{ name: 'ann', stores: [{ store: 'default', access: 'read', prefix: 'ann/' }] }] },
    ),
  )
})

describe('a typed store', () => {
  // The test also checks that no value that fails the schema is written.
  it(
    'a typed store with a key prefix returns keys without that prefix from updates, listings, counts and history',
    onOneNode(
      async ({ cluster, client, store }) => {
        const positive = z.number().refine(async (value) => value > 0)
        const typed = store.typed(positive, { prefix: 'n/' })
        await store.setMany([
          ['n/bad', '{'],
          ['other', '1'],
        ])
        for (const value of [1, 2])
          expect(await typed.update('x/a', (count = 0) => count + 1)).toMatchObject({ key: 'x/a', value })
        await expect(typed.update('x/a', () => -1)).rejects.toThrow(SchemaError)
        await expect(client.transact((tx) => tx.set(typed, 'x/a', -1))).rejects.toThrow(SchemaError)

        await expect(typed.list()).rejects.toThrow(SchemaError)
        const invalid: string[] = []
        const onInvalid = ({ key }: SchemaError) => void invalid.push(key)
        const first = await typed.list({ limit: 1, onInvalid })
        const second = await typed.list({ limit: 1, cursor: first.cursor })
        expect([first.entries, second]).toMatchObject([
          [],
          { entries: [{ key: 'x/a', value: 2 }], cursor: undefined },
        ])
        expect(await Array.fromAsync(typed.entries({ onInvalid }))).toEqual(second.entries)
        expect(await typed.count({ delimiter: '/' })).toMatchObject({
          count: 2,
          prefixes: [{ prefix: 'x/' }],
        })
        const changes = await Array.fromAsync(typed.history({ values: true, onInvalid }))
        expect(changes.map(({ key, before, after }) => [key, before?.value, after?.value])).toEqual([
          ['x/a', 1, 2],
          ['x/a', undefined, 1],
          ['bad', undefined, undefined],
        ])
        expect(invalid).toEqual(['bad', 'bad', 'bad'])

        await cluster.advance('3s')
        await typed.set('x/a', 3)
        expect([await typed.get('x/a', { at: '1s' }), await typed.getMany(['x/a'], { at: '1s' })]).toEqual([
          2,
          [2],
        ])
        expect((await typed.list({ prefix: 'x/', at: '1s' })).entries).toMatchObject([{ value: 2 }])
        expect(await Array.fromAsync(typed.history({ key: 'x/a', from: '1s' }))).toHaveLength(1)
        expect(await Array.fromAsync(typed.history({ key: 'x/a', to: '1s' }))).toHaveLength(2)
      },
      { stores: [{ name: 'default', history: '1h' }] },
    ),
  )
})

describe('register(), which keeps a key alive under a lease', () => {
  it(
    'register() writes its key again after an outage or a revoked lease, and deletes the key when the client closes',
    onOneNode(async ({ cluster, client, store, rival }) => {
      const me = await store.register('me', 'here', { ttl: '3s' })
      cluster.isolate('client')
      await cluster.advance('8s')
      expect(await rival.exists('me')).toBe(false)
      cluster.heal()
      await cluster.advance('6s')
      expect(await rival.getText('me')).toBe('here')
      for (const { lease } of await client.leases()) await client.revokeLease(lease)
      await cluster.advance('2s')
      expect([await rival.getText('me'), me.signal.aborted]).toEqual(['here', false])
      expect(await client.leases()).toMatchObject([{ keyCount: 1, expires: expect.any(String) }])
      await client.close()
      expect([await rival.exists('me'), me.signal.aborted]).toEqual([false, true])
    }),
  )

  it(
    'a key that expired because its token was revoked is registered again once the client has a valid token',
    onOneNode(async ({ cluster, client, store }) => {
      const mint = async (name: string) => (await client.mintToken({ name, stores: ['default'] })).secret
      let secret = await mint('first')
      const errors: unknown[] = []
      const own = cluster.client('api', { token: () => secret }).store('default')
      const me = await own.register('me', 'here', { ttl: '3s', onError: (error) => errors.push(error) })
      await client.revokeToken('first')
      await cluster.advance('10s')
      expect([await store.exists('me'), errors]).toMatchObject([false, [{ code: 'unauthenticated' }]])
      secret = await mint('second')
      await cluster.advance('3s')
      expect([await store.exists('me'), me.signal.aborted]).toEqual([true, false])
    }),
  )

  // The test also checks that revoking the token ends a registration.
  it(
    'closing an old registration does not delete the key if a newer registration has overwritten it',
    onOneNode(
      async ({ cluster, client, store }) => {
        const own = cluster.client('api', { token: cluster.tokens['api'] }).store('default')
        await expect(own.register('other', '')).rejects.toMatchObject({ code: 'access-denied' })
        expect(await client.leases()).toEqual([])
        const first = await own.register('api/1', 'first')
        const second = await own.register('api/1', 'second', { ttl: '3s' })
        await first.close()
        expect(await store.getText('api/1')).toBe('second')
        await client.revokeToken('api')
        await cluster.advance('4s')
        expect(second.signal.reason).toMatchObject({ code: 'unauthenticated' })
      },
      { tokens: [{ name: 'api', stores: [{ store: 'default', prefix: 'api/' }] }] },
    ),
  )
})

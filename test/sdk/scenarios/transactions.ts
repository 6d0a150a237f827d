// Scenarios of conditions, transactions and idempotency keys.

import { check, op, type Store } from '../../../src/sdk/index.ts'
import { assertEqual, assertRefused, numbers, type Scenarios } from './scenario.ts'

export const transactionScenarios: Scenarios = {
  'concurrent updates and transactions lose no write': async ({ store, other, transact }) => {
    const counters = [store, other].map((one) => one.typed(numbers, { prefix: 'n/' }))
    const add = (count = 0) => count + 1
    await Promise.all(
      [...counters, ...counters].flatMap((counter) => [
        counter.update('k', add),
        transact(async (tx) => tx.set(counter, 'k', add(await tx.get(counter, 'k')))),
      ]),
    )
    const entry = await store.getEntry('n/k')
    assertEqual([entry?.json(), entry?.contentType], [8, 'application/json'])
  },

  'concurrent transactions that list a range never exceed its capacity': async ({ store, transact }) => {
    const seats = store.typed(numbers, { prefix: 'seats/' })
    const take = (seat: number) =>
      transact(async (tx) => {
        if ((await tx.getRange(seats)).length < 3) tx.set(seats, String(seat), seat)
      })
    await Promise.all([1, 2, 3, 4, 5, 6].map(take))
    assertEqual((await seats.count()).count, 3)
  },

  'a range condition is met until its range changes': async ({ store, other, transaction }) => {
    await store.set('r/a', '1')
    const { entries, revision } = await store.list({ prefix: 'r/' })
    const isUnchanged = check.range(store, { prefix: 'r/', count: entries.length, maxRevision: revision })
    const isMet = async () => (await transaction().if(isUnchanged).commit()).succeeded
    await other.set('s', '1')
    assertEqual(await isMet(), true)
    await other.set('r/b', '1')
    assertEqual(await isMet(), false)
  },

  'a touch conflicts with a transaction that has seen the expiry, and with no other': async ({
    store,
    other,
    transact,
  }) => {
    await store.set('old', 'Ann', { ttl: '1m' })
    let runCount = 0
    let renewed: Date | undefined
    await transact(async (tx) => {
      const entry = await tx.getEntry(store, 'old')
      if (runCount++ === 0) renewed = (await other.touch('old', { ttl: '24h' }))?.expires
      tx.set(store, 'new', entry?.value ?? '', { expires: entry?.expires })
      // Changing the date must not change the condition.
      entry?.expires?.setTime(0)
    })
    assertEqual([runCount, (await store.getEntry('new'))?.expires], [2, renewed])
    await transact(async (tx) => {
      tx.set(store, 'new', (await tx.getText(store, 'old')) ?? '')
      await other.touch('old', { ttl: `${24 + runCount++}h` })
    })
    assertEqual(runCount, 3)
  },

  'a write with an idempotency key counts once': async ({ store, other, transaction }) => {
    // The idempotency keys are random, because they belong to the token, which all scenarios share.
    const named = (name: string) => ({ idempotencyKey: `"${name}"\\${unique}` })
    const unique = Math.random()
    const writes: Record<string, (through: Store, options: ReturnType<typeof named>) => Promise<unknown>> = {
      set: (through, options) => through.set('k', 'a', { ifAbsent: true, ...options }),
      increment: (through, options) => through.increment('n', 1, options),
      detailed: (through, options) => through.incrementDetailed('n', 1, options),
      commit: (_, options) => transaction().onSuccess(op.increment(store, 'n')).commit(options),
      setMany: (through, options) =>
        through.setMany(
          [
            ['p/1', ''],
            ['p/2', ''],
          ],
          options,
        ),
      delete: (through, options) => through.delete('k', options),
      deleteMany: (through, options) => through.deleteMany(['p/1'], options),
      deleteRange: (through, options) => through.deleteRange({ prefix: 'p/' }, options),
    }
    for (const [name, write] of Object.entries(writes))
      assertEqual(await write(store, named(name)), await write(other, named(name)))
    assertEqual(await store.getText('n'), '3')
    await assertRefused(store.increment('n', 2, named('increment')), 'idempotency-key-reused')
    await assertRefused(store.set('k', 'a', { idempotencyKey: 'a b' }), 'invalid-request')
    await assertRefused(store.deleteMany(['k'], { atomic: false, ...named('parts') }), 'invalid-request')
  },

  'ifAbsent and ifRevision refuse a write to a changed key': async ({ store }) => {
    const { revision } = await store.set('k', 'a', { ifAbsent: true })
    assertEqual(
      (await assertRefused(store.set('k', 'b', { ifAbsent: true }), 'condition-failed')).revision,
      revision,
    )
    assertEqual(
      (await assertRefused(store.delete('none', { ifRevision: 1 }), 'condition-failed')).revision,
      0,
    )
    await store.set('k', 'b', { ifRevision: revision })
    await assertRefused(store.increment('k', 1, { ifRevision: revision }), 'condition-failed')
  },

  'a swap fails after another write, and succeeds on its retry': async ({ store, other }) => {
    const cas = store.cas('k')
    assertEqual(await cas.current(), undefined)
    await other.set('k', 'theirs')
    const lost = await cas.swap('mine')
    assertEqual(lost.swapped, false)
    if (lost.swapped) return
    assertEqual(new TextDecoder().decode((await lost.cas.current())?.value), 'theirs')
    assertEqual((await lost.cas.swap('mine')).swapped, true)
    assertEqual(await other.getText('k'), 'mine')
  },

  'transactions are atomic': async ({ store, other, transaction }) => {
    const build = transaction()
      .if(check.absent(store, 'k'))
      .onSuccess(op.set(store, 'k', 'v'), op.increment(store, 'n', 5), op.get(store, 'n'))
      .onFailure(
        op.head(store, 'k'),
        op.head(store, 'none'),
        op.touch(store, 'k', { ttl: '1h' }),
        op.delete(store, 'k'),
      )
    const first = await build.commit()
    assertEqual(first.succeeded, true)
    assertEqual(first.results[0], { op: 'set', created: true, changed: true })
    if (first.succeeded)
      assertEqual(
        [first.results[1].value, first.results[2].entry?.value],
        [5n, new TextEncoder().encode('5')],
      )
    assertEqual((await other.getEntry('k'))?.revision, first.revision)
    const second = await build.commit()
    const head = { key: 'k', revision: first.revision, contentType: 'text/plain; charset=utf-8' }
    assertEqual(second.succeeded, false)
    assertEqual(second.results.slice(0, 2), [
      { op: 'head', entry: head },
      { op: 'head', entry: undefined },
    ])
    assertEqual(second.results.length, 4)
    assertEqual(await other.exists('k'), false)
    await store.set('text', 'much')
    const failing = transaction()
      .onSuccess(op.set(store, 'x', ''), op.increment(store, 'text'))
      .commit()
    assertEqual((await assertRefused(failing, 'not-a-number')).index, 1)
    assertEqual(await other.exists('x'), false)
  },
}

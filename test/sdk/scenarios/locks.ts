// Scenarios of locks and elections.

import { op, TrivetError } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { assertEqual, assertRefused, collect, numbers, type Scenarios } from './scenario.ts'

export const lockScenarios: Scenarios = {
  'a campaign fences a typed update, and listings hide its lock': async ({ store }) => {
    const jobs = store.typed(numbers, { prefix: 'jobs/' })
    const fence = await store.elect('jobs/7').campaign(async (lock) => {
      await jobs.update('7', () => 1, { fence: lock })
      assertEqual([await collect(jobs.getKeys()), (await jobs.count()).count], [['7'], 1])
      return lock
    })
    const late = jobs.update('7', () => 2, { fence })
    assertEqual([(await assertRefused(late, 'condition-failed')).field, await jobs.get('7')], ['fence', 1])
  },

  'a lock has one holder at a time, in FIFO order, with increasing tokens': async ({ store, other }) => {
    const first = await store.lock('job', { value: 'first' })
    const order: string[] = []
    const later = ['second', 'third'].map(async (value, at) => {
      // Each client asks only after the previous clients have joined the queue.
      await eventually(
        'the keys of the waiters',
        async () => (await collect(store.getKeys({ prefix: 'job/' }))).length === at + 1,
      )
      await using lock = await other.lock('job', { value })
      order.push(value)
      assertEqual(await store.elect('job').leader(), { value, token: lock.token })
      return lock.token
    })
    // Both waiters must be queued first. A refused caller has a key for a moment too, which "third" must not
    // mistake for the key of "second".
    await eventually(
      'the keys of the waiters',
      async () => (await collect(store.getKeys({ prefix: 'job/' }))).length === 3,
    )
    const refusal = await assertRefused(other.lock('job', { wait: 0 }), 'condition-failed')
    assertEqual([refusal.message, refusal.revision], ['The lock "job" is held by "first"', first.token])
    await assertRefused(other.lock('job', { wait: '20ms' }), 'condition-failed')
    await eventually(
      'the keys of the waiters',
      async () => (await collect(store.getKeys({ prefix: 'job/' }))).length === 3,
    )
    assertEqual([first.signal.aborted, order], [false, []])
    assertEqual([await first.release(), await first.release()], [true, true])
    const [second = 0, third = 0] = await Promise.all(later)
    assertEqual([order, first.token < second, second < third], [['second', 'third'], true, true])
    assertEqual(await collect(store.getKeys()), [])
  },

  'a lock passes to the next waiter when its holder dies': async ({ store, other }) => {
    // Sets the key of a dead holder, which nobody renews.
    const { revision } = await store.set('job/.lock/dead', 'a dead holder', { ttl: '1h' })
    await assertRefused(other.lock('job', { wait: 0 }), 'condition-failed')
    await store.touch('job/.lock/dead', { ttl: '300ms' })
    await using lock = await other.lock('job', { wait: '15s' })
    assertEqual(lock.token > revision, true)
  },

  'a lock renews itself, and aborts its signal when it is lost': async ({ store, other, transaction }) => {
    await using lock = await store.lock('job', { ttl: '3s' })
    const expiry = async () => (await collect(other.entries({ prefix: 'job/' })))[0]?.expires?.getTime() ?? 0
    const first = await expiry()
    await eventually('a renewal', async () => (await expiry()) > first, 20, 50)
    assertEqual(lock.signal.aborted, false)
    const guarded = transaction().if(lock.check).onSuccess(op.increment(store, 'count'))
    assertEqual((await guarded.commit()).succeeded, true)
    const lost = new Promise((resolve) => lock.signal.addEventListener('abort', resolve, { once: true }))
    await other.deleteRange({ prefix: 'job/.lock/' })
    assertEqual((await guarded.commit()).succeeded, false)
    await lost
    assertEqual(lock.signal.reason instanceof TrivetError && lock.signal.reason.code, 'condition-failed')
    assertEqual(await lock.release(), false)
    assertEqual(await store.getText('count'), '1')
  },

  'an election reports the current leader and its changes': async ({ store, other }) => {
    const election = store.elect('chair')
    assertEqual(await election.leader(), undefined)
    const received: (string | undefined)[] = []
    const watching = (async () => {
      for await (const leader of other.elect('chair').watch()) {
        received.push(leader?.value)
        if (received.length === 4) return
      }
    })()
    await eventually('the first change', async () => received.length === 1)
    const ann = await election.run({ value: 'ann' })
    const bob = other.elect('chair').run({ value: 'bob' })
    await eventually('the keys of the candidates', async () => (await collect(store.getKeys())).length === 2)
    await ann.release()
    await (await bob).release()
    await watching
    assertEqual(received, [undefined, 'ann', 'bob', undefined])
  },
}

// Scenarios of watches and mirrors.

import { SchemaError, type WatchEvent } from '../../../src/sdk/index.ts'
import { assertEqual, assertRefused, collect, firstChange, numbers, type Scenarios } from './scenario.ts'

export const watchScenarios: Scenarios = {
  'an awaited watch reports every later change, also of another client': async ({ store, other }) => {
    const watches = await Promise.all([
      store.watch(),
      store.watch({ snapshot: true }),
      store.typed(numbers).watch({ snapshot: true }),
    ])
    await other.set('job', '1')
    await other.delete('job')
    await other.set('last', '2')
    for (const events of watches) {
      const changes: string[] = []
      for await (const event of events) {
        if ('key' in event) changes.push(`${event.type} ${event.key}`)
        if ('key' in event && event.key === 'last') break
      }
      assertEqual(changes, ['set job', 'delete job', 'set last'])
    }
  },

  'awaiting a watch loses no event, and rejects if the watch cannot begin': async ({ store }) => {
    await store.set('there', '')
    const watch = store.watch({ snapshot: true })
    await watch
    assertEqual((await firstChange(await watch))?.type, 'set')
    await store.watch({ key: [] })
    const aborted = store.watch({ signal: AbortSignal.abort('enough') })
    assertEqual(await aborted.then(undefined, (reason: unknown) => reason), 'enough')
  },

  'a watch delivers each change once, in order, and starts with a snapshot on request': async ({
    store,
    other,
  }) => {
    await store.set('there', '0')
    const received: string[] = []
    const aborter = new AbortController()
    const started = Promise.withResolvers<void>()
    const end = (async () => {
      for await (const event of other.watch({ snapshot: true, signal: aborter.signal })) {
        if (event.type === 'progress') started.resolve()
        else received.push(line(event))
        if (event.type === 'delete' && event.key === 'last') return
      }
    })()
    await started.promise
    await store.set('a', '1')
    await store.setMany(['b', 'c'].map((key) => [key, '2']))
    await store.delete('a')
    await store.set('last', '')
    await store.delete('last')
    await end
    assertEqual(received, ['there=0', 'a=1', 'b=2', 'c=2', '-a', 'last=', '-last'])
    aborter.abort()
  },

  'a watch marks the last change of each revision among its own keys': async ({ store, other }) => {
    const { revision } = await store.set('before', '')
    const live = other.watch({ prefix: 'x/', from: revision })
    for (const keys of ['x/1 x/2', 'x/3 y x/4 z', 'x/5', 'x/6 y'])
      await store.setMany(keys.split(' ').map((key) => [key, key]))
    for (const events of [live, other.watch({ prefix: 'x/', from: revision })]) {
      const received: string[] = []
      for await (const event of events) {
        if (event.type !== 'set') continue
        assertEqual(['last' in { ...event }, event.text()], [false, event.key])
        received.push(event.last === true ? `${event.key}.` : event.key)
        if (event.key === 'x/6') break
      }
      assertEqual(received.join(' '), 'x/1 x/2. x/3 x/4. x/5. x/6.')
    }
  },

  'a mirror follows a prefix, reports whole revisions, and keeps its objects until they change': async ({
    store,
    other,
  }) => {
    await store.setMany(['f/a', 'f/b', 'other'].map((key) => [key, '1']))
    const mirror = await other.mirror({ prefix: 'f/' })
    // Calls both without `this`, as React does.
    const { subscribe, snapshot } = mirror
    const first = snapshot()
    const b = mirror.get('b')
    assertEqual(
      [mirror.size, b?.key, b?.json(), mirror.has('other'), snapshot() === first],
      [2, 'f/b', 1, false, true],
    )
    const calls: string[][] = []
    subscribe((changes) =>
      calls.push(changes.map(({ key, previous, value }) => `${key} ${previous?.text()} ${value?.text()}`)),
    )
    await store.setMany(['f/a', 'f/c', 'other'].map((key) => [key, '2']))
    await store.delete('f/a')
    const { revision } = await store.set('other', '3')
    await mirror.waitFor(revision)
    assertEqual(calls, [['a 1 2', 'c undefined 2'], ['a 2 undefined']])
    assertEqual(
      [mirror.revision >= revision, mirror.get('b') === b, [...first.keys()], [...snapshot().keys()]],
      [true, true, ['a', 'b'], ['b', 'c']],
    )
    await mirror.close()
    await assertRefused(mirror.waitFor(revision + 1000), 'invalid-store')
  },

  'a typed store watches and mirrors its values': async ({ store }) => {
    const validate = (value: unknown) =>
      typeof value === 'number' ? { value } : { issues: [{ message: 'no number' }] }
    const numbers = store.typed<number, number>(
      { '~standard': { version: 1, vendor: 'test', validate } },
      { prefix: 'n/' },
    )
    const errors: unknown[] = []
    const { revision: from } = await numbers.set('eu/a', 1)
    const mirror = await numbers.mirror({ prefix: 'eu/', onError: (error) => errors.push(error) })
    await store.setMany([
      ['n/eu/b', '2'],
      ['other', '3'],
      ['n/eu/a', '"bad"'],
    ])
    await mirror.waitFor((await numbers.delete('eu/b')).revision)
    await mirror.close()
    const received: string[] = []
    for await (const event of numbers.watch({ from, onInvalid: (error) => errors.push(error) })) {
      const change =
        event.type === 'set'
          ? `${event.key}=${event.value + 1}`
          : 'key' in event
            ? `-${event.key}`
            : event.type
      received.push(event.last === true ? `${change}.` : change)
      if (event.type === 'delete') break
    }
    assertEqual([received, [...mirror]], [['eu/b=3', 'progress.', '-eu/b.'], [['a', 1]]])
    errors.push(await collect(numbers.watch({ key: 'eu/a', from })).catch((error: unknown) => error))
    assertEqual(
      errors.map((error) => error instanceof SchemaError && error.key),
      ['a', 'eu/a', 'eu/a'],
    )
  },

  'a watch delivers writes made after the call, even if it is read later': async ({ store }) => {
    await store.set('before', '')
    const events = store.watch()
    await store.set('after', '1')
    await store.set('after', '2')
    const received: string[] = []
    for await (const event of events) {
      if (event.type !== 'progress') received.push(line(event))
      if (received.length === 2) break
    }
    assertEqual(received, ['after=1', 'after=2'])
  },

  'a watch resumes after a given event, and delivers only the requested keys': async ({ store, other }) => {
    const { revision } = await store.setMany(['x/1', 'x/2', 'y'].map((key) => [key, '']))
    await store.set('x/3', '')
    const received: string[] = []
    for await (const event of other.watch({ prefix: 'x/', from: `${revision}.1` })) {
      if (event.type !== 'progress') received.push(line(event))
      if (received.length === 2) break
    }
    assertEqual(received, ['x/2=', 'x/3='])
    const aborter = new AbortController()
    aborter.abort('enough')
    assertEqual(
      await collect(store.watch({ signal: aborter.signal })).catch((reason: unknown) => reason),
      'enough',
    )
    await assertRefused(collect(store.watch({ from: 2 ** 40 })), 'invalid-request')
  },
}

function line(event: WatchEvent): string {
  if (event.type === 'set') return `${event.key}=${new TextDecoder().decode(event.value)}`
  return event.type === 'delete' || event.type === 'expire' ? `-${event.key}` : event.type
}

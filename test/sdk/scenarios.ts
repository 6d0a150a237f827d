// What every store must do: over the network, in the same process, and in a browser. Runs without a test library.

import {
  check,
  op,
  SchemaError,
  type StandardSchema,
  type Store,
  type Transaction,
  type TransactionBuilder,
  TrivetError,
  type WatchEvent,
} from '../../src/sdk/index.ts'
import { eventually } from '../../src/testing/eventually.ts'

/** The environment of a scenario: a new, empty store. */
export type Ground = {
  readonly store: Store
  readonly transaction: () => TransactionBuilder
  readonly transact: <Result>(run: (tx: Transaction) => Promise<Result>) => Promise<Result>
  /** The same store through another handle, of another node if there are several. */
  readonly other: Store
}

/** Throws unless both are equal, as far as JSON, bytes, dates and bigints go. */
function same(actual: unknown, expected: unknown): void {
  const [one, other] = [plain(actual), plain(expected)]
  if (one !== other) throw new Error(`expected ${other}, got ${one}`)
}

function plain(value: unknown): string {
  return JSON.stringify(value, (_, part: unknown) => {
    if (part === undefined) return '(undefined)'
    if (typeof part === 'bigint') return `${part}n`
    if (part instanceof Uint8Array) return `(${Array.from(part).join()})`
    return part
  })
}

async function refused(call: Promise<unknown>, code: string): Promise<TrivetError> {
  const error = await call.then(
    () => undefined,
    (reason: unknown) => reason,
  )
  if (!(error instanceof TrivetError)) throw new Error(`expected ${code}, got ${String(error)}`)
  same(error.code, code)
  return error
}

/** False for a cluster that was just founded: its nodes do not know yet what all of them understand. */
function isTaken(write: Promise<unknown>): Promise<boolean> {
  return write.then(
    () => true,
    (error: unknown) => {
      if (error instanceof TrivetError && error.code === 'not-ready') return false
      throw error
    },
  )
}

async function firstChange(events: AsyncIterable<WatchEvent>) {
  for await (const event of events) if (event.type !== 'progress') return event
  return undefined
}

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = []
  for await (const item of items) found.push(item)
  return found
}

const numbers: StandardSchema<number> = {
  '~standard': {
    version: 1,
    vendor: 'test',
    validate: (value) => (typeof value === 'number' ? { value } : { issues: [{ message: 'not a number' }] }),
  },
}

export const scenarios: Readonly<Record<string, (ground: Ground) => Promise<void>>> = {
  'values come back as they were set, through every node': async ({ store, other }) => {
    const bytes = Uint8Array.of(0, 255, 10)
    const { revision, created, changed } = await store.set('k', bytes, { contentType: 'image/png' })
    same([created, changed], [true, true])
    const entry = await other.getEntry('k')
    same(entry, { key: 'k', value: bytes, revision, contentType: 'image/png' })
    same((await store.set('k', bytes, { contentType: 'image/png' })).changed, false)
    await store.setJson('j', null)
    same([await other.getJson('j'), await other.getJson('missing')], [null, undefined])
    await store.set('empty', '')
    same([await other.get('empty'), await other.get('missing')], [new Uint8Array(0), undefined])
    same([await other.exists('empty'), await other.exists('missing')], [true, false])
    same((await store.delete('k')).deleted, true)
    same((await store.delete('k')).deleted, false)
    same(await other.get('k'), undefined)
  },

  'update keeps the lifetime, lease and content type of a registered key and of an expiring one': async ({
    transaction,
    store,
    other,
  }) => {
    await store.setJson('cart', [1], { ttl: '1h' })
    const before = await store.getEntry('cart')
    const updated = await other.update('cart', (entry) =>
      JSON.stringify([...(entry?.json<number[]>() ?? []), 2]),
    )
    const after = await store.getEntry('cart')
    same([updated.json(), updated.revision, updated.changed], [[1, 2], after?.revision, true])
    same([after?.text(), after?.contentType, after?.expires], ['[1,2]', 'application/json', before?.expires])
    same((await store.update('cart', () => undefined))?.revision, after?.revision)
    const read = await transaction().onSuccess(op.get(store, 'cart')).commit()
    same(read.succeeded && read.results[0].entry?.json(), [1, 2])
    same(await store.update('missing', () => undefined), undefined)

    const registration = await store.register('me', 'here', { ttl: '1m' })
    await other.update('me', (entry) => `${entry?.text()} too`)
    same(await store.getText('me'), 'here too')
    await registration.close()
    same([await other.exists('me'), registration.signal.aborted], [false, true])
  },

  'concurrent updates and transactions all count': async ({ store, other, transact }) => {
    const counters = [store, other].map((one) => one.typed(numbers, { prefix: 'n/' }))
    const add = (count = 0) => count + 1
    await Promise.all(
      [...counters, ...counters].flatMap((counter) => [
        counter.update('k', add),
        transact(async (tx) => tx.set(counter, 'k', add(await tx.get(counter, 'k')))),
      ]),
    )
    const entry = await store.getEntry('n/k')
    same([entry?.json(), entry?.contentType], [8, 'application/json'])
  },

  'list returns pages in both directions, and every listing takes a limit': async ({ store, other }) => {
    await store.setMany(['a', 'p/1', 'p/2', 'p/3', 'p/4', 'q'].map((key) => [key, key] as const))
    for (const reverse of [false, true]) {
      const first = await store.list({ prefix: 'p/', limit: 2, reverse })
      const second = await other.list({ prefix: 'p/', limit: 2, reverse, cursor: first.cursor })
      const texts = [...first.entries, ...second.entries].map((entry) => entry.text())
      same([reverse ? texts.reverse() : texts, second.cursor], [['p/1', 'p/2', 'p/3', 'p/4'], undefined])
      await refused(store.list({ prefix: 'q', cursor: first.cursor }), 'invalid-cursor')
    }
    await refused(store.list({ limit: 10_001 }), 'invalid-request')
    await refused(all(store.getKeys({ limit: 0 })), 'invalid-request')
    same(await all(store.getKeys({ limit: 2 })), ['a', 'p/1'])
    same((await all(store.getKeys({ limit: 10_001 }))).length, 6)
    same(
      (await all(store.entries({ limit: 2 }))).map((entry) => entry.text()),
      ['a', 'p/1'],
    )
    same(
      (await all(store.children({ limit: 2 }))).map(({ type }) => type),
      ['key', 'prefix'],
    )
  },

  'a write with an idempotency key counts once': async ({ store, other, transaction }) => {
    // Keys belong to the token, and scenarios share it.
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
      same(await write(store, named(name)), await write(other, named(name)))
    same(await store.getText('n'), '3')
    await refused(store.increment('n', 2, named('increment')), 'idempotency-key-reused')
    await refused(store.set('k', 'a', { idempotencyKey: 'a b' }), 'invalid-request')
    await refused(store.deleteMany(['k'], { atomic: false, ...named('parts') }), 'invalid-request')
  },

  'a dry run of deleteRange only counts': async ({ store }) => {
    await store.setMany([
      ['p/1', ''],
      ['p/2', ''],
      ['q', ''],
    ])
    same((await store.deleteRange({ prefix: 'p/', dryRun: true })).deleted, 2)
    same((await store.deleteRange({ all: true, dryRun: false }, { dryRun: true, atomic: false })).deleted, 3)
    same((await store.count()).count, 3)
  },

  'conditions compare revisions': async ({ store }) => {
    const { revision } = await store.set('k', 'a', { ifAbsent: true })
    same((await refused(store.set('k', 'b', { ifAbsent: true }), 'condition-failed')).revision, revision)
    same((await refused(store.delete('none', { ifRevision: 1 }), 'condition-failed')).revision, 0)
    await store.set('k', 'b', { ifRevision: revision })
    await refused(store.increment('k', 1, { ifRevision: revision }), 'condition-failed')
  },

  'keys with any characters are listed in byte order, with their values, from one revision': async ({
    store,
    other,
  }) => {
    const keys = [
      'a',
      'a/',
      'b/1',
      'b/2',
      'a//1',
      'a/../b',
      '..',
      'ü',
      '\uffee',
      '😀',
      'a b?#%2F',
      'n'.repeat(2000),
    ]
    await Promise.all(keys.map((key) => store.set(key, key)))
    const sorted = [
      '..',
      'a',
      'a b?#%2F',
      'a/',
      'a/../b',
      'a//1',
      'b/1',
      'b/2',
      'n'.repeat(2000),
      'ü',
      '\uffee',
      '😀',
    ]
    same(await all(other.getKeys()), sorted)
    same(await all(store.getKeys({ reverse: true })), sorted.toReversed())
    same(await all(store.getKeys({ prefix: 'b/' })), ['b/1', 'b/2'])
    same(await all(store.getKeys({ start: 'b', end: 'n' })), ['b/1', 'b/2'])
    const entries = await all(other.entries({ prefix: 'b/' }))
    same(
      entries.map(({ key, value }) => [key, new TextDecoder().decode(value)]),
      [
        ['b/1', 'b/1'],
        ['b/2', 'b/2'],
      ],
    )
    for (const key of keys) same(await other.getText(key), key)
    await refused(store.deleteRange({}, { atomic: false }), 'invalid-request')
    same((await store.deleteRange({ all: true, start: '~' }, { atomic: false })).deleted, 3)
    for (const key of ['ü', '\uffee', '😀']) await store.set(key, key)
    await eventually('the write to be accepted', () =>
      isTaken(store.deleteRange({ start: 'ü', end: '\uffee' }).then(({ deleted }) => same(deleted, 1))),
    )
    same(await store.existsMany(['ü', '\uffee', '😀']), [false, true, true])
    same((await store.deleteRange({ start: '\uffee' })).deleted, 2)
    for (const key of ['ü', '\uffee', '😀']) await store.set(key, key)
    same((await store.deleteRange({ prefix: 'a', start: 'a/', end: 'a//' }, { atomic: false })).deleted, 2)
    same(await other.existsMany(['a', 'a/', 'a/../b', 'a//1', 'b/1']), [true, false, false, true, true])
    same((await store.deleteRange({ prefix: 'b/' })).deleted, 2)
    same((await store.deleteRange({ all: true })).deleted, keys.length - 4)
    same(await all(other.getKeys()), [])
  },

  'one level is listed, and a range is counted': async ({ store, other }) => {
    await store.setMany(['a', 'a/1', 'a/2/x', 'b→1'].map((key) => [key, 'v']))
    const names = async (options = {}) =>
      (await all(other.children(options))).map((child) => (child.type === 'key' ? child.key : [child.prefix]))
    same(await names({ prefix: 'a/' }), ['a/1', ['a/2/']])
    same(await names({ delimiter: ['/', '→'], reverse: true }), [['b→'], ['a/'], 'a'])
    const { count, bytes, prefixes } = await other.count({ end: 'b', delimiter: '/' })
    same([count, bytes, prefixes], [3, 12, [{ prefix: 'a/', count: 2, bytes: 10 }]])
    for (const options of [{ delimiter: '' }, { limit: 0 }])
      await refused(store.count(options), 'invalid-request')
  },

  'the empty key is a key like any other': async ({ store, other, transaction }) => {
    const told = firstChange(store.watch({ key: '' }))
    await eventually('the write to be accepted', () => isTaken(store.set('', 'first')))
    same((await told)?.type, 'set')
    await store.set('a', 'second')
    same([await other.getText(''), await other.exists(''), await other.exists('b')], ['first', true, false])
    same(await all(other.getKeys()), ['', 'a'])
    same(await all(other.getKeys({ reverse: true })), ['a', ''])
    same(await all(other.getKeys({ end: 'a' })), [''])
    same(await all(other.getKeys({ start: '\0' })), ['a'])
    same(
      (await store.getMany(['a', ''])).map((value) => new TextDecoder().decode(value)),
      ['second', 'first'],
    )
    const done = await transaction()
      .if(check.exists(store, ''))
      .onSuccess(op.head(store, ''), op.delete(store, ''), op.increment(store, '', 2))
      .commit()
    same(done.succeeded, true)
    same(await store.increment(''), 3n)
    same((await store.touch('', { ttl: '1h' }))?.expires instanceof Date, true)
    same((await other.delete('')).deleted, true)
    same([await store.get(''), await all(other.getKeys())], [undefined, ['a']])
    await store.set('', '')
    same((await store.deleteRange({ all: true })).deleted, 2)
  },

  'every kind of write accepts an absolute expiry': async ({ store, transaction }) => {
    const moment = new Date(Date.now() + 3_600_000)
    await eventually('the write to be accepted', () => isTaken(store.increment('n', 1, { expires: moment })))
    same((await store.getEntry('n'))?.expires, moment)
    const [later, latest] = [1, 2].map((more) => new Date(moment.getTime() + more))
    same((await store.touch('n', { expires: later ?? moment }))?.expires, later)
    await transaction()
      .onSuccess(
        op.touch(store, 'n', { expires: latest ?? moment }),
        op.increment(store, 'm', 1, { expires: moment }),
      )
      .commit()
    same([(await store.getEntry('n'))?.expires, (await store.getEntry('m'))?.expires], [latest, moment])
    same(await store.touch('n', { expires: 1 }).then(() => store.get('n')), undefined)
    await refused(store.touch('m', {} as { ttl: 'none' }), 'invalid-request')
  },

  'counters count in 64 bits': async ({ store, other }) => {
    same(await store.increment('n'), 1n)
    same(await other.increment('n', 2n ** 62n), 2n ** 62n + 1n)
    await refused(store.increment('n', 2n ** 62n), 'overflow')
    await store.set('text', 'much')
    await refused(store.increment('text'), 'not-a-number')
    const sums = await Promise.all(
      Array.from({ length: 100 }, (_, index) => [store, other][index % 2]?.increment('m')),
    )
    same(new Set(sums).size, 100)
    same(await other.getText('m'), '100')
  },

  'a set can keep the lifetime': async ({ store, other }) => {
    await store.set('k', 'v', { ttl: 'keep' })
    same((await other.getEntry('k'))?.expires, undefined)
    const touched = await store.touch('k', { ttl: '1h' })
    await store.set('k', new Uint8Array(1024 * 1024), { ttl: 'keep' })
    await store.setMany([{ key: 'k', value: '1', ttl: 'keep' }])
    same(await store.increment('k', 1, { ttl: 'keep' }), 2n)
    same((await other.getEntry('k'))?.expires, touched?.expires)
    await refused(store.set('k', 'v', { ttl: 'keep', expires: Date.now() }), 'invalid-request')
  },

  'lifetimes are set, renewed and cleared': async ({ store, other }) => {
    await store.set('k', 'v', { ttl: '1h' })
    const lasts = async (): Promise<number> =>
      ((await other.getEntry('k'))?.expires?.getTime() ?? 0) - Date.now()
    same(Math.round((await lasts()) / 600_000), 6)
    const revision = (await store.getEntry('k'))?.revision
    const touched = await store.touch('k', { ttl: '2h' })
    same(Math.round(((touched?.expires?.getTime() ?? 0) - Date.now()) / 600_000), 12)
    same(await store.touch('k', { ttl: 'none' }), {})
    same((await other.getEntry('k'))?.revision, revision)
    same((await lasts()) < 0, true)
    same(await store.touch('missing', { ttl: '1h' }), undefined)
    await refused(store.set('k', 'v', { ttl: '4000d' }), 'invalid-request')
    const expires = new Date(Date.now() + 3_600_000)
    await store.set('k', 'v', { expires })
    same((await other.getEntry('k'))?.expires, expires)
    await store.set('k', 'v', { expires: new Date(1) })
    same(await other.exists('k'), false)
    await store.setMany([{ key: 'k', value: 'v', expires: expires.getTime() + 0.5 }])
    same((await other.getEntry('k'))?.expires?.getTime(), expires.getTime() + 1)
    await refused(store.set('k', 'v', { expires: Number.NaN }), 'invalid-request')
  },

  'a detailed increment returns the expiry that the first increment set': async ({ store, other }) => {
    const first = await store.incrementDetailed('n', 2, { ttl: '1h' })
    const { expires, revision } = (await other.getEntry('n')) ?? {}
    same(first, { value: 2n, revision, expires })
    same(Math.round(((expires?.getTime() ?? 0) - Date.now()) / 600_000), 6)
    const second = await other.incrementDetailed('n', 1, { ttl: '2h', ifRevision: first.revision })
    same([second.value, second.expires], [3n, expires])
    const late = await refused(
      store.incrementDetailed('n', 1, { ifRevision: first.revision }),
      'condition-failed',
    )
    same(late.revision, second.revision)
    await refused(store.incrementDetailed('n', 1, { ifAbsent: true }), 'condition-failed')
    same('expires' in (await store.incrementDetailed('for ever')), false)
  },

  'many keys are read and written together': async ({ store, other }) => {
    const { revision } = await store.setMany([
      ['a', '1'],
      { key: 'b', value: '2', contentType: 'a/b', ttl: '1h' },
    ])
    same((await other.getEntry('a'))?.revision, revision)
    same(
      (await other.getMany(['b', 'missing', 'a'])).map((value) => value && new TextDecoder().decode(value)),
      ['2', undefined, '1'],
    )
    same(await other.existsMany(['a', 'missing', 'b']), [true, false, true])
    same((await store.deleteMany(['a', 'missing', 'b'])).existed, [true, false, true])
    same(await store.getMany([]), [])
  },

  'more keys than fit in a transaction are handled non-atomically': async ({ store, other }) => {
    const keys = Array.from({ length: 1500 }, (_, index) => `k${index}`)
    const entries = keys.map((key) => [key, key] as const)
    await refused(store.setMany(entries), 'invalid-request')
    await store.setMany(entries, { atomic: false })
    const values = await other.getMany(keys, { atomic: false })
    same(
      values.map((value) => value && new TextDecoder().decode(value)),
      keys,
    )
    // The refusal of one key does not affect the others. When the call rejects, no operation is in flight any more.
    const tooLong = 'k'.repeat(5000)
    await refused(store.deleteMany(['k0', tooLong, 'k1'], { atomic: false }), 'invalid-key')
    same(await other.existsMany(['k0', 'k1', 'k2']), [false, false, true])
    same((await store.deleteMany(keys, { atomic: false })).deleted, 1498)
  },

  'compare and swap compares revisions': async ({ store, other }) => {
    const cas = store.cas('k')
    same(await cas.current(), undefined)
    await other.set('k', 'theirs')
    const lost = await cas.swap('mine')
    same(lost.swapped, false)
    if (lost.swapped) return
    same(new TextDecoder().decode((await lost.cas.current())?.value), 'theirs')
    same((await lost.cas.swap('mine')).swapped, true)
    same(await other.getText('k'), 'mine')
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
    same(first.succeeded, true)
    same(first.results[0], { op: 'set', created: true, changed: true })
    if (first.succeeded)
      same([first.results[1].value, first.results[2].entry?.value], [5n, new TextEncoder().encode('5')])
    same((await other.getEntry('k'))?.revision, first.revision)
    const second = await build.commit()
    const head = { key: 'k', revision: first.revision, contentType: 'text/plain; charset=utf-8' }
    same(second.succeeded, false)
    same(second.results.slice(0, 2), [
      { op: 'head', entry: head },
      { op: 'head', entry: undefined },
    ])
    same(second.results.length, 4)
    same(await other.exists('k'), false)
    await store.set('text', 'much')
    const failing = transaction()
      .onSuccess(op.set(store, 'x', ''), op.increment(store, 'text'))
      .commit()
    same((await refused(failing, 'not-a-number')).index, 1)
    same(await other.exists('x'), false)
  },

  'typed stores validate writes and reads': async ({ store, other }) => {
    const numbers = store.typed({
      '~standard': {
        version: 1,
        vendor: 'scenario',
        validate: (value: unknown) =>
          typeof value === 'number' ? { value } : { issues: [{ message: 'not a number' }] },
      },
    } satisfies Parameters<Store['typed']>[0])
    await numbers.set('n', 1)
    same(await other.getText('n'), '1')
    await store.setJson('n', 'text')
    const error = await numbers.get('n').catch((reason: unknown) => reason)
    same(error instanceof SchemaError, true)
  },

  'a lock has one holder at a time, in FIFO order, with increasing tokens': async ({ store, other }) => {
    const first = await store.lock('job', { value: 'first' })
    const order: string[] = []
    const later = ['second', 'third'].map(async (value, at) => {
      // Each client asks only after the previous ones have their places in the queue.
      await eventually(
        'the keys of the waiters',
        async () => (await all(store.getKeys({ prefix: 'job/' }))).length === at + 1,
      )
      await using lock = await other.lock('job', { value })
      order.push(value)
      same(await store.elect('job').leader(), { value, token: lock.token })
      return lock.token
    })
    // A refused caller has a place for a moment too, which "third" must not take for that of "second".
    await eventually(
      'the keys of the waiters',
      async () => (await all(store.getKeys({ prefix: 'job/' }))).length === 3,
    )
    const refusal = await refused(other.lock('job', { wait: 0 }), 'condition-failed')
    same([refusal.message, refusal.revision], ['The lock "job" is held by "first"', first.token])
    await refused(other.lock('job', { wait: '20ms' }), 'condition-failed')
    await eventually(
      'the keys of the waiters',
      async () => (await all(store.getKeys({ prefix: 'job/' }))).length === 3,
    )
    same([first.signal.aborted, order], [false, []])
    same([await first.release(), await first.release()], [true, true])
    const [second = 0, third = 0] = await Promise.all(later)
    same([order, first.token < second, second < third], [['second', 'third'], true, true])
    same(await all(store.getKeys()), [])
  },

  'a lock passes to the next waiter when its holder dies': async ({ store, other }) => {
    // The key of a holder that has died, so that nobody renews it.
    const { revision } = await store.set('job/.lock/dead', 'a ghost', { ttl: '1h' })
    await refused(other.lock('job', { wait: 0 }), 'condition-failed')
    await store.touch('job/.lock/dead', { ttl: '300ms' })
    await using lock = await other.lock('job', { wait: '15s' })
    same(lock.token > revision, true)
  },

  'a lock renews itself, and signals when it is lost': async ({ store, other, transaction }) => {
    await using lock = await store.lock('job', { ttl: '3s' })
    const expiry = async () => (await all(other.entries({ prefix: 'job/' })))[0]?.expires?.getTime() ?? 0
    const first = await expiry()
    await eventually('a renewal', async () => (await expiry()) > first, 20, 50)
    same(lock.signal.aborted, false)
    const guarded = transaction().if(lock.check).onSuccess(op.increment(store, 'count'))
    same((await guarded.commit()).succeeded, true)
    const lost = new Promise((resolve) => lock.signal.addEventListener('abort', resolve, { once: true }))
    await other.deleteRange({ prefix: 'job/' })
    same((await guarded.commit()).succeeded, false)
    await lost
    same(lock.signal.reason instanceof TrivetError && lock.signal.reason.code, 'condition-failed')
    same(await lock.release(), false)
    same(await store.getText('count'), '1')
  },

  'an election reports the current leader and its changes': async ({ store, other }) => {
    const election = store.elect('chair')
    same(await election.leader(), undefined)
    const told: (string | undefined)[] = []
    const watching = (async () => {
      for await (const leader of other.elect('chair').watch()) {
        told.push(leader?.value)
        if (told.length === 4) return
      }
    })()
    await eventually('the first change', async () => told.length === 1)
    const ann = await election.run({ value: 'ann' })
    const bob = other.elect('chair').run({ value: 'bob' })
    await eventually('the keys of the candidates', async () => (await all(store.getKeys())).length === 2)
    await ann.release()
    await (await bob).release()
    await watching
    same(told, [undefined, 'ann', 'bob', undefined])
  },

  'a watch delivers each change once, in order, and starts with a snapshot on request': async ({
    store,
    other,
  }) => {
    await store.set('there', '0')
    const told: string[] = []
    const aborter = new AbortController()
    const started = Promise.withResolvers<void>()
    const end = (async () => {
      for await (const event of other.watch({ snapshot: true, signal: aborter.signal })) {
        if (event.type === 'progress') started.resolve()
        else told.push(line(event))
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
    same(told, ['there=0', 'a=1', 'b=2', 'c=2', '-a', 'last=', '-last'])
    aborter.abort()
  },

  'a watch marks the last change of each revision among its own keys': async ({ store, other }) => {
    const { revision } = await store.set('before', '')
    const live = other.watch({ prefix: 'x/', from: revision })
    for (const keys of ['x/1 x/2', 'x/3 y x/4 z', 'x/5', 'x/6 y'])
      await store.setMany(keys.split(' ').map((key) => [key, key]))
    for (const events of [live, other.watch({ prefix: 'x/', from: revision })]) {
      const told: string[] = []
      for await (const event of events) {
        if (event.type !== 'set') continue
        same(['last' in { ...event }, event.text()], [false, event.key])
        told.push(event.last === true ? `${event.key}.` : event.key)
        if (event.key === 'x/6') break
      }
      same(told.join(' '), 'x/1 x/2. x/3 x/4. x/5. x/6.')
    }
  },

  'a mirror follows a prefix, reports whole revisions, and keeps its objects until they change': async ({
    store,
    other,
  }) => {
    await store.setMany(['f/a', 'f/b', 'other'].map((key) => [key, '1']))
    const mirror = await other.mirror({ prefix: 'f/' })
    // As React calls them.
    const { subscribe, snapshot } = mirror
    const [first, b] = [snapshot(), mirror.get('b')]
    same(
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
    same(calls, [['a 1 2', 'c undefined 2'], ['a 2 undefined']])
    same(
      [mirror.revision >= revision, mirror.get('b') === b, [...first.keys()], [...snapshot().keys()]],
      [true, true, ['a', 'b'], ['b', 'c']],
    )
    await mirror.close()
    await refused(mirror.waitFor(revision + 1000), 'invalid-store')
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
    const told: string[] = []
    for await (const event of numbers.watch({ from, onInvalid: (error) => errors.push(error) })) {
      const change =
        event.type === 'set'
          ? `${event.key}=${event.value + 1}`
          : 'key' in event
            ? `-${event.key}`
            : event.type
      told.push(event.last === true ? `${change}.` : change)
      if (event.type === 'delete') break
    }
    same([told, [...mirror]], [['eu/b=3', 'progress.', '-eu/b.'], [['a', 1]]])
    errors.push(await all(numbers.watch({ key: 'eu/a', from })).catch((error: unknown) => error))
    same(
      errors.map((error) => error instanceof SchemaError && error.key),
      ['a', 'eu/a', 'eu/a'],
    )
  },

  'a watch delivers writes made after the call, even if it is read later': async ({ store }) => {
    await store.set('before', '')
    const events = store.watch()
    await store.set('after', '1')
    await store.set('after', '2')
    const told: string[] = []
    for await (const event of events) {
      if (event.type !== 'progress') told.push(line(event))
      if (told.length === 2) break
    }
    same(told, ['after=1', 'after=2'])
  },

  'a watch resumes after a given event, and delivers only the requested keys': async ({ store, other }) => {
    const { revision } = await store.setMany(['x/1', 'x/2', 'y'].map((key) => [key, '']))
    await store.set('x/3', '')
    const told: string[] = []
    for await (const event of other.watch({ prefix: 'x/', from: `${revision}.1` })) {
      if (event.type !== 'progress') told.push(line(event))
      if (told.length === 2) break
    }
    same(told, ['x/2=', 'x/3='])
    const aborter = new AbortController()
    aborter.abort('enough')
    same(await all(store.watch({ signal: aborter.signal })).catch((reason: unknown) => reason), 'enough')
    await refused(all(store.watch({ from: 2 ** 40 })), 'invalid-request')
  },
}

function line(event: WatchEvent): string {
  if (event.type === 'set') return `${event.key}=${new TextDecoder().decode(event.value)}`
  return event.type === 'delete' || event.type === 'expire' ? `-${event.key}` : event.type
}

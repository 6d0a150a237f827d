// The only writer of a prefix, which records the revision of each change. Watchers, mirrors and backups must
// agree with this journal.

import assert from 'node:assert/strict'
import type { Store } from '../../../src/sdk/index.ts'
import { type LoopIteration, sleepUnlessAborted } from '../../../src/testing/chaos/clients/client-loops.ts'
import { encodeValue, valueName } from '../../../src/testing/chaos/clients/values.ts'
import { type Name, nameOf } from './expected.ts'
import { despiteOutages, maxDisruptionSeconds } from './outages.ts'

type Change = { readonly revision: number; readonly key: string; readonly name: Name }

const keyCount = 50

/** The journal keeps this many changes, which is far more than one watcher ever sees. */
const keptChanges = 10_000

export const journalPrefix = 'journal/'

export class Journal {
  readonly store: Store
  #changes: Change[] = []
  #writes = 0
  #writing: Promise<unknown> = Promise.resolve()

  constructor(store: Store) {
    this.store = store
  }

  get revision(): number {
    return this.#changes.at(-1)?.revision ?? 0
  }

  /** Changes the next key, round robin, so that the kept changes always cover all keys. */
  write({ random }: Pick<LoopIteration, 'random'>): Promise<void> {
    const number = this.#writes++
    const key = journalPrefix + (number % keyCount)
    const exists = this.#changes.findLast((change) => change.key === key)?.name !== undefined
    const bytes = 40 + random.below(random.happens(0.1) ? 4000 : 200)
    const name = exists && random.happens(0.2) ? undefined : valueName(`j${number}`, bytes)
    // The write is retried until its outcome is known, because a change that the journal lacks would fail
    // every later check.
    const options = { idempotencyKey: `${this.store.name}-${number}` }
    const send = (): Promise<{ readonly revision: number }> =>
      name === undefined ? this.store.delete(key, options) : this.store.set(key, encodeValue(name), options)
    const call = despiteOutages(`the write of ${key}`, send)
    const noted = call.then(({ revision }) => {
      this.#changes.push({ revision, key, name })
      if (this.#changes.length > 2 * keptChanges) this.#changes = this.#changes.slice(-keptChanges)
    })
    this.#writing = Promise.allSettled([noted])
    return noted
  }

  /** Throws unless `entries` are exactly the keys of the prefix at this revision. */
  async checkState(entries: Iterable<readonly [string, Uint8Array]>, revision: number): Promise<void> {
    const found = new Map([...entries].map(([key, value]) => [key, nameOf(value)]))
    // Waits for the write in flight, which may be part of that revision.
    await this.#writing
    const expected = new Map<string, Name>()
    for (const { key, name } of this.#changes.filter((change) => change.revision <= revision)) {
      if (name === undefined) expected.delete(key)
      else expected.set(key, name)
    }
    assert.deepEqual(found, expected)
  }

  /**
   * Starts a watch slightly in the past, and follows it for up to a minute. The watch must yield each change
   * once.
   */
  async watch(store: Store, { random, signal }: LoopIteration): Promise<void> {
    const from = random.pick(this.#changes.slice(-100)).revision
    const ending = new AbortController()
    const seen: Change[] = []
    let until = Number.POSITIVE_INFINITY
    const follow = async (): Promise<void> => {
      for await (const event of store.watch({ prefix: journalPrefix, from, signal: ending.signal })) {
        assert(event.type !== 'reset', `A watch of ${store.name} could not resume from revision ${from}`)
        if (event.type !== 'progress') {
          const name = event.type === 'set' ? nameOf(event.value) : undefined
          seen.push({ revision: event.revision, key: event.key, name })
        }
        if (event.revision >= until) return
      }
    }
    const end = async (): Promise<void> => {
      await sleepUnlessAborted(random.below(60_000), AbortSignal.any([signal, ending.signal]))
      until = this.revision
      if ((seen.at(-1)?.revision ?? from) < until)
        await sleepUnlessAborted(maxDisruptionSeconds * 1000, ending.signal)
    }
    await Promise.race([follow(), end()]).finally(() => ending.abort())
    assert.deepEqual(
      seen.filter(({ revision }) => revision <= until),
      this.#changes.filter(({ revision }) => from < revision && revision <= until),
    )
  }
}

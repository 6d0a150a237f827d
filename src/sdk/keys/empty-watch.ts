// A watch of an empty list of keys. It never reaches a node, because a node takes an empty list as all keys.

import type { Backend } from '../model/backend.ts'
import { progressEvent } from '../model/revision-ends.ts'
import type { WatchEvent, WatchOptions } from '../model/types.ts'
import { sleep } from '../support/sleep.ts'

const dayMs = 86_400_000

/** Whether the options have a list of keys or prefixes, but nothing in it. */
export function coversNoKey({ prefix, key }: WatchOptions): boolean {
  return Array.isArray(prefix ?? key) && [prefix ?? [], key ?? []].flat().length === 0
}

/**
 * Behaves like the watch of a key that nobody writes. It does not end by itself, because a caller that reopens
 * an ended watch would then spin. An empty snapshot still has its `progress` event, for which callers wait.
 */
export async function* emptyWatch(
  backend: Backend,
  { snapshot, signal }: WatchOptions,
): AsyncGenerator<WatchEvent, void, undefined> {
  if (snapshot) {
    const { revision } = await backend.transact({ conditions: [], onSuccess: [], onFailure: [] }, { signal })
    yield progressEvent(revision)
  }
  for (;;) await sleep(dayMs, signal)
}

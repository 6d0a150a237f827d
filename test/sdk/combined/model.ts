// Rebuilds every state that the keys have had from the cluster's own history. The actors' claims are checked
// against these states.

import { isDeepStrictEqual } from 'node:util'
import type { Entry } from '../../../src/sdk/index.ts'
import type { HistoryChange } from '../../../src/sdk/model/history-types.ts'

/** The texts of the keys of one pair, without the pair's prefix. */
export type Keys = ReadonlyMap<string, string>

export type Change = { readonly revision: number; readonly key: string; readonly text: string | undefined }

/** `beginning` is the revision at which this state's cluster was bootstrapped or restored. */
export type State = {
  readonly revision: number
  readonly beginning: number
  readonly keys: Keys
  readonly changes: readonly (Change & { readonly before: string | undefined })[]
}

type Incarnation = {
  readonly beginning: number
  readonly first: readonly Entry[]
  readonly changes: readonly HistoryChange[]
}

export class Model {
  readonly #incarnations: Incarnation[] = []

  /** Adds the history of one cluster, from its bootstrap or restore to its end. */
  add(beginning: number, first: readonly Entry[], changes: readonly HistoryChange[]): void {
    this.#incarnations.push({ beginning, first, changes })
  }

  /** One state for each revision that changed these keys, in order. */
  statesOf(prefix: string): readonly State[] {
    const withPrefix = <Item extends { key: string }>(items: readonly Item[]) =>
      items.filter(({ key }) => key.startsWith(prefix))
    return this.#incarnations.flatMap(({ beginning, first, changes: all }) => {
      const keys = new Map(withPrefix(first).map((entry) => [entry.key.slice(prefix.length), entry.text()]))
      const states: State[] = [{ revision: beginning, beginning, keys: new Map(keys), changes: [] }]
      for (const [revision, group] of Map.groupBy(withPrefix(all), ({ revision }) => revision)) {
        const changes = group.map((change) => {
          const key = change.key.slice(prefix.length)
          const text = change.after?.value && Buffer.from(change.after.value).toString()
          const before = keys.get(key)
          if (text === undefined) keys.delete(key)
          else keys.set(key, text)
          return { revision, key, text, before }
        })
        states.push({ revision, beginning, keys: new Map(keys), changes })
      }
      return states
    })
  }
}

/** The states that were current at some revision from `from` to `to`. */
export function between(
  states: readonly State[],
  from: number,
  to = Number.POSITIVE_INFINITY,
): readonly State[] {
  const first = states.findLastIndex(({ revision }) => revision <= from)
  return states.slice(first).filter(({ revision }) => revision <= to)
}

/** A value below `jobs/`. Each write adds its id to `done`, and must leave the other fields alone. */
export type Job = { readonly done: readonly number[]; readonly price: number; readonly note?: string }

/** The note is large enough for a proxy to compress it. */
export const newJob = {
  done: [] as number[],
  price: 1,
  note: 'only the newer service knows this. '.repeat(32),
}

/** The id of the write that made this change. Undefined if no single write can have made it. */
export function writeIdOf({ key, before, text }: State['changes'][number]): number | undefined {
  if (before === undefined || text === undefined) return undefined
  // Each increment adds its own id to the counter.
  if (key === 'count') return Number(text) - Number(before)
  const [old, next]: Job[] = [before, text].map((one) => JSON.parse(one))
  const id = next?.done.at(-1)
  return old && isDeepStrictEqual(next, { ...old, done: [...old.done, id] }) ? id : undefined
}

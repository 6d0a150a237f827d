// Counts one thread's authorized accesses by token and store, so that operators can see who causes the load.

/** The most pairs of token and store that are counted separately between two scrapes. */
const maxTokenStorePairs = 2000

export type AccessCount = { readonly token: string; readonly store: string; count: number }

/** The labels of the count that all further pairs share. No store can have this name. */
export const otherPairs = { token: '(other)', store: '(other)' } as const

export class AccessCounter {
  readonly #countsByTokenAndStore = new Map<string, Map<string, AccessCount>>()
  readonly #counts: AccessCount[] = []
  readonly #countOfOtherPairs: AccessCount = { ...otherPairs, count: 0 }

  /** Returns the accesses since the last call. */
  takeCounts(): readonly AccessCount[] {
    const counts = [{ ...this.#countOfOtherPairs }, ...this.#counts.splice(0)]
    this.#countOfOtherPairs.count = 0
    this.#countsByTokenAndStore.clear()
    return counts
  }

  add(token: string, store: string): void {
    const usageCount = this.#countsByTokenAndStore.get(token)?.get(store) ?? this.#createCount(token, store)
    usageCount.count += 1
  }

  #createCount(token: string, store: string): AccessCount {
    if (this.#counts.length >= maxTokenStorePairs) return this.#countOfOtherPairs
    // The names are copied, because a string that was sliced from a request keeps the request's whole text in
    // memory.
    const usageCount = structuredClone({ token, store, count: 0 })
    this.#countsByTokenAndStore.set(
      usageCount.token,
      (this.#countsByTokenAndStore.get(token) ?? new Map()).set(usageCount.store, usageCount),
    )
    this.#counts.push(usageCount)
    return usageCount
  }
}

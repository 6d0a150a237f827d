// Counts authorized accesses by token and store, so that operators can see who causes the load.

/**
 * The most pairs of token and store that are counted separately, because each pair is a time series in
 * Prometheus. Further pairs share one count.
 */
const maxTokenStorePairs = 500

type UsageCount = { readonly token: string; readonly store: string; count: number }

export class AccessCounter {
  readonly #countsByTokenAndStore = new Map<string, Map<string, UsageCount>>()
  /**
   * The shared count for all pairs of token and store beyond `maxTokenStorePairs`. Its label `(other)` is not
   * a valid store name, so no real store can have the same label.
   */
  readonly #countOfOtherPairs: UsageCount = { token: '(other)', store: '(other)', count: 0 }
  readonly #counts = [this.#countOfOtherPairs]

  get counts(): readonly Readonly<UsageCount>[] {
    return this.#counts
  }

  add(token: string, store: string): void {
    const usageCount = this.#countsByTokenAndStore.get(token)?.get(store) ?? this.#createCount(token, store)
    usageCount.count += 1
  }

  #createCount(token: string, store: string): UsageCount {
    if (this.#counts.length > maxTokenStorePairs) return this.#countOfOtherPairs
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

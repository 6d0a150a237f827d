// The counters that `INFO` reports. Each user name has separate counters, because the user name selects a
// store, and a store looks like a whole Redis server to its clients.

/** The totals that `INFO` reports, and for each command its `calls`, `usec` and `failed_calls`. */
export type CommandCounts = {
  readonly totals: Record<(typeof totalCounterNames)[number], number>
  readonly commands: Map<string, { calls: number; usec: number; failedCalls: number }>
}

const totalCounterNames = [
  'connected_clients',
  'total_connections_received',
  'total_commands_processed',
  'total_error_replies',
  'total_net_input_bytes',
  'total_net_output_bytes',
  'keyspace_hits',
  'keyspace_misses',
] as const

/** When this many user names have counters, the counters of the names without a connection are dropped. */
const maxUsersWithCounters = 1000

function emptyCounts(): CommandCounts {
  const totals = Object.fromEntries(totalCounterNames.map((name) => [name, 0])) as CommandCounts['totals']
  return { totals, commands: new Map() }
}

export function countCalls(
  { commands }: CommandCounts,
  name: string,
  addedCounts: { calls: number; usec: number; failedCalls: number },
): void {
  const existingCounts = commands.get(name)
  if (existingCounts === undefined) commands.set(name, { ...addedCounts })
  else {
    existingCounts.calls += addedCounts.calls
    existingCounts.usec += addedCounts.usec
    existingCounts.failedCalls += addedCounts.failedCalls
  }
}

export function sumCounts(threads: readonly CommandCounts[]): CommandCounts {
  const sum = emptyCounts()
  for (const { totals, commands } of threads) {
    for (const name of totalCounterNames) sum.totals[name] += totals[name]
    for (const [name, addedCounts] of commands) countCalls(sum, name, addedCounts)
  }
  return sum
}

/** The `INFO` counters of one thread, by user name. */
export class Statistics {
  readonly #countsByUser = new Map<string, CommandCounts>()

  countsOf(user: string): CommandCounts {
    const existingCounts = this.#countsByUser.get(user)
    if (existingCounts !== undefined) return existingCounts
    if (this.#countsByUser.size >= maxUsersWithCounters)
      for (const [name, { totals }] of this.#countsByUser)
        if (totals.connected_clients === 0) this.#countsByUser.delete(name)
    const counts = emptyCounts()
    this.#countsByUser.set(user, counts)
    return counts
  }
}

// The counters behind `INFO`. Each user name has its own, because to its clients a store is a whole Redis server.

/** Counters by name: those of `INFO`, and `calls`, `usec` and `failed_calls` by command. */
export type CommandCounts = {
  readonly totals: Record<(typeof totalNames)[number], number>
  readonly commands: Map<string, { calls: number; usec: number; failed: number }>
}

const totalNames = [
  'connected_clients',
  'total_connections_received',
  'total_commands_processed',
  'total_error_replies',
  'total_net_input_bytes',
  'total_net_output_bytes',
  'keyspace_hits',
  'keyspace_misses',
] as const

/** Beyond this many user names, the counters of those without connections are dropped. */
const maxUsers = 1000

function emptyCounts(): CommandCounts {
  const totals = Object.fromEntries(totalNames.map((name) => [name, 0])) as CommandCounts['totals']
  return { totals, commands: new Map() }
}

export function countCalls(
  { commands }: CommandCounts,
  name: string,
  added: { calls: number; usec: number; failed: number },
): void {
  const known = commands.get(name)
  if (known === undefined) commands.set(name, { ...added })
  else {
    known.calls += added.calls
    known.usec += added.usec
    known.failed += added.failed
  }
}

export function sumCounts(threads: readonly CommandCounts[]): CommandCounts {
  const sum = emptyCounts()
  for (const { totals, commands } of threads) {
    for (const name of totalNames) sum.totals[name] += totals[name]
    for (const [name, added] of commands) countCalls(sum, name, added)
  }
  return sum
}

/** The counters of one thread. */
export class Statistics {
  readonly #users = new Map<string, CommandCounts>()

  of(user: string): CommandCounts {
    const known = this.#users.get(user)
    if (known !== undefined) return known
    if (this.#users.size >= maxUsers)
      for (const [name, { totals }] of this.#users)
        if (totals.connected_clients === 0) this.#users.delete(name)
    const counts = emptyCounts()
    this.#users.set(user, counts)
    return counts
  }
}

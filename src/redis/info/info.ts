// The INFO and CONFIG commands, with which client libraries and monitoring tools query a Redis server about
// itself.

import { hash } from 'node:crypto'
import type { Service } from '../../service/service.ts'
import { keywordOf, truncatedTextOf } from '../commands/arguments.ts'
import { compileGlob } from '../commands/glob.ts'
import { redisVersion } from '../commands/table.ts'
import type { Args } from '../resp/command-reader.ts'
import { RedisError } from '../resp/errors.ts'
import { okReply, type RedisReply } from '../resp/reply.ts'
import type { CommandCounts } from './statistics.ts'

/** The statistics that `INFO` shows only to a token with a grant for a whole store. */
export type UsageStatistics = {
  readonly counts: CommandCounts | undefined
  /** The size of each database, by database number. */
  readonly databases: ReadonlyMap<number, { readonly keys: number; readonly bytes: number }>
}

type InfoSectionFields = Readonly<Record<string, string | number | undefined>>

function maxClients({ budget }: Service): number {
  return budget.queueLevels.find(({ queue }) => queue === 'connections')?.bound ?? 0
}

function infoSections(
  service: Service,
  port: number,
  { counts, databases }: UsageStatistics,
): Readonly<Record<string, InfoSectionFields>> {
  const { id, version } = service.status
  const { leader } = service.status.condition
  const { connected_clients, ...totals } = counts?.totals ?? {}
  const uptimeSeconds = process.uptime()
  const rss = process.memoryUsage.rss()
  const cpu = process.cpuUsage()
  return {
    Server: {
      redis_version: redisVersion.text,
      redis_mode: 'standalone',
      arch_bits: 64,
      process_id: process.pid,
      run_id: hash('sha1', `${id} ${process.pid}`),
      tcp_port: port,
      uptime_in_seconds: Math.floor(uptimeSeconds),
      uptime_in_days: Math.floor(uptimeSeconds / 86_400),
      trivet_version: version,
      trivet_node: id,
    },
    Clients: { connected_clients, blocked_clients: 0, maxclients: maxClients(service) },
    Memory: {
      used_memory: rss,
      used_memory_human: `${(rss / 2 ** 20).toFixed(2)}M`,
      used_memory_rss: rss,
      used_memory_peak: process.resourceUsage().maxRSS * 1024,
      used_memory_dataset: counts && [...databases.values()].reduce((sum, { bytes }) => sum + bytes, 0),
      maxmemory: 0,
      maxmemory_policy: 'noeviction',
    },
    Persistence: { loading: 0, aof_enabled: 1, aof_rewrite_in_progress: 0, rdb_bgsave_in_progress: 0 },
    Stats: { ...totals, evicted_keys: 0 },
    // Every node reports itself as a master, because every node accepts writes. A client that found a replica
    // here might stop sending writes to this node.
    Replication: { role: 'master', connected_slaves: 0, trivet_leader: leader ?? '' },
    CPU: { used_cpu_sys: (cpu.system / 1e6).toFixed(6), used_cpu_user: (cpu.user / 1e6).toFixed(6) },
    Commandstats: Object.fromEntries(
      [...(counts?.commands ?? [])].map(([name, { calls, usec, failedCalls }]) => [
        `cmdstat_${name.toLowerCase()}`,
        `calls=${calls},usec=${Math.round(usec)},usec_per_call=${(usec / calls).toFixed(2)},rejected_calls=0,failed_calls=${failedCalls}`,
      ]),
    ),
    Cluster: { cluster_enabled: 0 },
    // Trivet does not count the keys that have an expiry. `expires` and `avg_ttl` are reported as 0, because
    // the parsers of clients need all three fields.
    Keyspace: Object.fromEntries(
      [...databases]
        .filter(([, { keys }]) => keys > 0)
        .map(([number, { keys }]) => [`db${number}`, `keys=${keys},expires=0,avg_ttl=0`]),
    ),
  }
}

export function infoReply(
  args: Args,
  {
    service,
    port,
    usage,
  }: { readonly service: Service; readonly port: number; readonly usage: UsageStatistics },
): RedisReply {
  const requestedSections = new Set(args.length === 1 ? ['DEFAULT'] : args.slice(1).map(keywordOf))
  const isRequested = (title: string): boolean =>
    ['ALL', 'EVERYTHING', title.toUpperCase()].some((name) => requestedSections.has(name)) ||
    (requestedSections.has('DEFAULT') && title !== 'Commandstats')
  const sectionTexts = Object.entries(infoSections(service, port, usage))
    .filter(([title]) => isRequested(title))
    .map(([title, fields]) => {
      const lines = Object.entries(fields).map(([name, value]) =>
        value === undefined ? '' : `${name}:${value}\r\n`,
      )
      return `# ${title}\r\n${lines.join('')}`
    })
  return { text: sectionTexts.join('\r\n') }
}

const maxConfigGetPatterns = 1000
const notificationsSetting = 'notify-keyspace-events'

/** Answers `CONFIG GET` for the settings that client libraries check, under their Redis names. */
export function configGet(patterns: Args, service: Service): RedisReply {
  if (patterns.length > maxConfigGetPatterns)
    throw new RedisError(`ERR CONFIG GET must have at most ${maxConfigGetPatterns} patterns`)
  const settings = Object.entries({
    // Every write is on the disks of a majority before it is acknowledged.
    appendonly: 'yes',
    appendfsync: 'always',
    save: '',
    databases: '16',
    maxclients: String(maxClients(service)),
    maxmemory: '0',
    'maxmemory-policy': 'noeviction',
    [notificationsSetting]: 'AKE',
  })
  const matchingSettings = new Map<string, string>()
  for (const pattern of patterns) {
    const matchesPattern = compileGlob(Buffer.from(truncatedTextOf(pattern).toLowerCase()))
    for (const [name, value] of settings) if (matchesPattern(name)) matchingSettings.set(name, value)
  }
  return matchingSettings
}

/**
 * Answers `CONFIG SET`. It changes nothing, and accepts only a request to enable keyspace notifications,
 * which are always on.
 */
export function configSet([setting, value, extraArg]: Args): RedisReply {
  if (truncatedTextOf(setting).toLowerCase() !== notificationsSetting || extraArg !== undefined)
    throw new RedisError('ERR CONFIG SET failed: settings must be changed in cluster.yml')
  // Accept only valid flags of `notify-keyspace-events` that turn notifications on. The event classes `m`
  // (key misses) and `n` (new keys) are refused, because Trivet never sends these events.
  if (!/^(?=.*[KE])[KEg$lshzxetdA]+$/.test(truncatedTextOf(value)))
    throw new RedisError(
      `ERR Notifications are never off: ${notificationsSetting} must have K or E, and only classes within A`,
    )
  return okReply
}

// The measures of the soak test, how far each may grow, and the verdicts on the records of a run.

import {
  type Growth,
  type GrowthRule,
  judgeGrowth,
  minProjectedSeconds,
  type Point,
  sizeAfterYear,
} from './growth.ts'

/**
 * The node that is never restarted. Only this node is checked for growth, because a restart would hide a
 * leak.
 */
export const survivor = 'n1'

/**
 * The size limit of the history in each of the two stores that keep one. The load reaches it within minutes.
 */
export const historyMiB = 16

type Measure = {
  readonly title: string
  readonly unit: 'MiB' | 'KiB' | 'ms' | ''
  /** How far the measure may grow. A measure without a rule is only shown, to explain other measures. */
  readonly rule?: GrowthRule
  /**
   * Whether the measure may grow with the write rate, as a table that keeps ten minutes of entries does. The
   * rate rises when the machine is less busy.
   */
  readonly followsLoad?: true
}

function level(tolerance: number, share = 0): GrowthRule {
  return { type: 'level', tolerance, share }
}

function bounded(bound: number): GrowthRule {
  return { type: 'bounded', bound }
}

const measures = {
  // The tolerance covers the audit log, which is in memory too, and compiled code.
  nodeHeap: { title: "Heap of Raft's thread, collected", unit: 'MiB', rule: level(4) },
  clientHeap: { title: 'Heap of client threads, collected', unit: 'MiB', rule: level(4) },
  // A node caches the newest 16 MiB of its log, and the last 12 MiB that it has written to LevelDB.
  buffers: { title: 'Buffers, collected', unit: 'MiB', rule: level(12) },
  // LevelDB fills two write buffers of 32 MiB and a cache of 8 MiB. At this load that can take an hour.
  ownMemory: { title: 'Own memory (RssAnon)', unit: 'MiB', rule: level(72) },
  mappedMemory: { title: 'Mapped files (RssFile)', unit: 'MiB' },
  // Up to four worker threads for Lua scripts start and stop, each with five descriptors.
  threads: { title: 'Threads', unit: '', rule: level(4) },
  sockets: { title: 'Open sockets', unit: '', rule: level(8) },
  // LevelDB keeps every table file open that it has read, so this count follows the size of the state.
  stateDescriptors: { title: 'Open files of the state', unit: '', rule: bounded(256) },
  otherDescriptors: { title: 'Other open files', unit: '', rule: level(15) },

  // Log compaction keeps 64 MiB, in whole segments of 64 MiB, and runs when a new segment begins.
  log: { title: 'Disk: log', unit: 'MiB', rule: bounded(256) },
  // The bound covers two write buffers, four level-0 tables of 32 MiB each, and 110 MiB in levels 1 and 2.
  levelDb: { title: 'Disk: LevelDB', unit: 'MiB', rule: bounded(302) },
  manifest: { title: "Disk: LevelDB's MANIFEST", unit: 'MiB' },
  levelDbLog: { title: "Disk: LevelDB's LOG", unit: 'MiB' },
  // The bound covers twice the live values and histories, plus the file that is being written.
  valueFiles: { title: 'Disk: value files', unit: 'MiB', rule: bounded(256) },
  // The checkpoint of a snapshot that was sent to a member stays for ten minutes.
  checkpoints: { title: 'Disk: checkpoints', unit: '', rule: bounded(3) },
  nodeLog: { title: 'Disk: node.log', unit: 'MiB', rule: bounded(128) },
  otherFiles: { title: 'Disk: other files', unit: 'MiB', rule: level(1) },

  history: { title: 'Histories, as the stores report them', unit: 'MiB', rule: bounded(2.2 * historyMiB) },
  historyRows: { title: 'Rows of histories', unit: 'MiB', rule: bounded(2.2 * historyMiB) },
  watchLog: { title: 'Rows of the watch log', unit: 'MiB', rule: level(1, 0.4), followsLoad: true },
  keys: { title: 'Keys', unit: '', rule: level(200) },
  // Each of 1,000 keys has a record and an expiry, and their removal may lag by a round.
  expiringRows: { title: 'Rows of expiring keys', unit: '', rule: bounded(5000) },
  sessions: { title: 'Sessions', unit: '', rule: level(100, 0.4), followsLoad: true },
  idempotencyKeys: { title: 'Idempotency keys', unit: '', rule: level(100, 0.4), followsLoad: true },
  tokens: { title: 'Rows of tokens', unit: 'KiB', rule: level(8) },
  leases: { title: 'Leases and their keys', unit: '', rule: level(10) },
  // The audit log has 2 MiB for admins, and another 2 MiB for all other tokens.
  audit: { title: 'Audit log', unit: 'KiB', rule: bounded(4096) },
  // These rows record the numbers of the last batches, in a ring of at most 32,768 rows.
  batches: { title: 'Rows that number batches', unit: '', rule: bounded(32_768) },
  otherRows: { title: 'Other rows', unit: '', rule: level(100) },

  writeLatency: { title: 'Median write', unit: 'ms', rule: level(3, 0.25) },
  readLatency: { title: 'Median read', unit: 'ms', rule: level(3, 0.25) },
  listLatency: { title: 'Median listing of 100 keys', unit: 'ms', rule: level(5, 0.5) },
  cpuPerRevision: { title: 'CPU time per revision', unit: 'ms', rule: level(0.2, 0.3) },
  reference: { title: 'Reference: fixed work', unit: 'ms' },
  revisions: { title: 'Revisions per second', unit: '' },
  cores: { title: 'Cores used by nodes and clients', unit: '' },
  leads: { title: 'Leads', unit: '' },
} as const satisfies Record<string, Measure>

type MeasureName = keyof typeof measures

export type Values = { readonly [Name in MeasureName]?: number }

/** One line of `samples.jsonl`. `seconds` count from the start of the load. */
export type RunRecord = { readonly seconds: number } & (
  | { readonly type: 'sample'; readonly node: string; readonly values: Values }
  | { readonly type: 'event' | 'outage' | 'failure'; readonly text: string }
)

export type Judged = Measure & {
  readonly curves: ReadonlyMap<string, readonly Point[]>
  readonly growth: Growth | undefined
}

/** The time of the last sample, in seconds. */
export function lengthOf(records: readonly RunRecord[]): number {
  return records.findLast(({ type }) => type === 'sample')?.seconds ?? 0
}

export function judgeMeasures(records: readonly RunRecord[]): readonly Judged[] {
  const seconds = lengthOf(records)
  const machine = curvesOf(records, 'reference').get(survivor) ?? []
  const load = curvesOf(records, 'revisions').get(survivor) ?? []
  return Object.entries<Measure>(measures).map(([name, measure]) => {
    const curves = curvesOf(records, name as MeasureName)
    const points = curves.get(survivor) ?? []
    const reference = measure.unit === 'ms' ? machine : measure.followsLoad && load
    const growth = measure.rule && judgeGrowth({ points, seconds, reference }, measure.rule)
    return { ...measure, curves, growth }
  })
}

const fileKinds = ['log', 'levelDb', 'manifest', 'levelDbLog', 'valueFiles', 'nodeLog', 'otherFiles'] as const

export type FileKind = (typeof fileKinds)[number]

/** The room for one kind of file after a year. Ten such years fit the 4 GiB that the manual advises to keep free. */
const maxMiBAfterYear = 400

/**
 * Projects each kind of the survivor's files to a year. A kind with a bound may not have reached it within the
 * run, so it fits for as long as it stays below that bound.
 */
export function projectFiles(
  records: readonly RunRecord[],
): readonly { readonly text: string; readonly fits: boolean }[] {
  if (lengthOf(records) < minProjectedSeconds) return []
  return fileKinds.map((kind) => {
    const { title, rule }: Measure = measures[kind]
    const points = curvesOf(records, kind).get(survivor) ?? []
    const now = points.at(-1)?.value ?? Number.NaN
    const projected = sizeAfterYear(points)
    const text = `${title}: ${now.toFixed(2)} MiB now, ${projected.toFixed(1)} MiB after a year`
    return rule?.type === 'bounded' && now <= rule.bound && projected > rule.bound
      ? { text: `${text} without its bound of ${rule.bound} MiB`, fits: true }
      : { text, fits: projected <= maxMiBAfterYear }
  })
}

function curvesOf(records: readonly RunRecord[], name: MeasureName): ReadonlyMap<string, readonly Point[]> {
  const points = records.flatMap((record) => {
    if (record.type !== 'sample') return []
    const value = record.values[name]
    // Drops invalid values, because a process that is exiting reports no memory.
    return value === undefined || !Number.isFinite(value)
      ? []
      : [{ node: record.node, seconds: record.seconds, value }]
  })
  return Map.groupBy(points, ({ node }) => node)
}

// The tables of README.md and docs/performance.md, made from the results of the benchmarks.

import type { Sample as ProgramSample } from '../programs/table.ts'
import { type Spread, spreadOf } from '../statistics.ts'
import { type Figure, find, type Measured, type Sample, summarize } from './samples.ts'

type Result<S> = {
  readonly facts: Readonly<Record<string, string>>
  readonly samples: readonly S[]
}

export type LoadsResult = Result<Sample> & { readonly notes: readonly string[] }

/** Failovers have a run of their own, because their many trials take long. */
type LoadsResults = { readonly loads: LoadsResult; readonly failover: LoadsResult }

/** Stands in a cell whose measurement is missing or has failed. */
export const notMeasured = '**not measured**'

/**
 * The task that each program's row shows. A string describes one step of a program that repeats that step,
 * so the row has the time of one step. A function describes the whole program at the given size.
 */
const tasks = {
  'caller-at-leader': 'One caller sets a key and reads it back',
  'caller-at-follower': 'One caller does so through a follower',
  'many-callers': '64 callers each set a key and read it back',
  'new-client': 'Connect, set a key, read it and close',
  transactions: 'Eight callers each run a transaction',
  'shared-key-at-leader': (size: number) => `Write ${size} records, each with one shared key`,
  'shared-key-at-follower': () => 'Write those through a follower',
  'contended-update': 'Three clients each update the same key',
  'lock-handover': 'Three clients each lock, write and unlock',
  watch: 'Set a key and see its event at a follower',
  'save-and-list': 'Set a key and list a few',
  'small-pages': (size: number) => `List ${size} small pages, 32 at a time`,
  'get-many': 'Read ten keys with one call',
  'queue-head': 'Find and delete the head of a queue',
  'large-values': (size: number) => `Write ${size} values of 1 MiB`,
  'bulk-load': (size: number) => `Load ${format(size)} keys`,
  listing: 'List 5,000 keys with their values',
  mirror: 'Load a mirror of 5,000 keys',
  'small-deletes': (size: number) => `Delete ${size} prefixes of three keys`,
  'replace-prefix': (size: number) => `Replace a prefix of ${format(size)} keys twice`,
}

type ProgramName = keyof typeof tasks

/** The figure is `perSecond` by default. */
type Load = readonly [label: string, group: string, scenario: string, figure?: Figure]

const sdkLoads: readonly Load[] = [
  ['Sets, one caller', 'peers', 'set, 1 at a time'],
  ['Sets, 16 callers', 'peers', 'set, 16 at a time'],
  ['Sets, 256 callers', 'peers', 'set, 256 at a time'],
  ['Sets, one caller, new cluster', 'start', 'set, 1 at a time, on a new cluster'],
  ['Gets, one caller', 'peers', 'get, 1 at a time'],
  ['Gets, 16 callers', 'peers', 'get, 16 at a time'],
  ['Gets, 256 callers', 'peers', 'get, 256 at a time'],
  ['Stale gets, one caller', 'peers', 'stale get, 1 at a time'],
  ['Stale gets, 256 callers', 'peers', 'stale get, 256 at a time'],
]

const httpLoads: readonly Load[] = [
  ['PUTs among 10,000 keys', 'http', 'PUT, 64 connections, at the leader'],
  ['GETs among 10,000 keys', 'http', 'GET, 64 connections, at the leader'],
  ['PUTs among a million keys', 'million', 'PUT, 64 connections'],
  ['GETs among a million keys', 'million', 'GET, 64 connections'],
  ['PUTs of 1 MiB, 4 connections', 'values', 'PUT of 1 MiB, 4 connections'],
  ['GETs of 1 MiB, 4 connections', 'values', 'GET of 1 MiB, 4 connections'],
]

const redisLoads: readonly Load[] = [
  ['`SET`, 64 clients', 'redis', 'set, 64 clients'],
  ['`GET`, 64 clients', 'redis', 'get, 64 clients'],
]

const watchLoads: readonly Load[] = [
  ['To a watcher at the leader', 'watch-delay', 'a watcher at the leader', 'p50'],
  ['To watchers at all nodes', 'watch-delay', 'the last of a watcher at each node', 'p50'],
]

const failovers: readonly Load[] = [
  ['Write again after the leader is killed', 'failover', 'the leader killed (SIGKILL)', 'milliseconds'],
  ['Write again after the leader freezes', 'failover', 'the leader hung (SIGSTOP)', 'milliseconds'],
  [
    'A `set` of the SDK while the leader freezes',
    'failover',
    'the leader hung (SIGSTOP), a set of the SDK',
    'milliseconds',
  ],
]

const starts: readonly Load[] = [
  ['Start a new single node', 'start', 'a single node, until it is ready', 'seconds'],
  ['Restart with a million keys', 'size', 'restart of a follower with 1,000,000 keys until ready', 'seconds'],
  [
    'Start with a million keys after a kill',
    'size',
    'start of a killed follower with 1,000,000 keys until ready',
    'seconds',
  ],
  [
    'Catch up on 600,000 keys (one round)',
    'catch-up',
    '600,000 keys of 256 bytes, from the start of the process until ready',
    'seconds',
  ],
]

const idleMemory: Load = [
  'Memory of an idle node',
  'start',
  'resident memory, idle, just started',
  'megabytes',
]

const resources: readonly Load[] = [
  idleMemory,
  ['Memory with a million keys', 'size', 'resident memory, 1,000,000 keys', 'megabytes'],
  ['Disk writes for one PUT among a million keys', 'million', 'PUT, 64 connections', 'writtenForEach'],
]

/** The published rows of the group `worst-case`, with their labels. */
export const largeRequests = {
  'transaction of touches': 'A transaction that renews large values',
  'delete a prefix': 'A delete of the largest prefix',
  'MULTI of many writes': 'A Redis `MULTI` of 50,000 writes',
  'MSET and DEL of many keys': 'A Redis `MSET` and `DEL` of 50,000 keys',
  'narrow a minter': 'Narrowing a token that has minted many others',
}

const units: Partial<Record<Figure, string>> = {
  p50: ' ms',
  milliseconds: ' ms',
  seconds: ' s',
  megabytes: ' MB',
  writtenForEach: ' KB',
}

type Row = {
  readonly label: string
  readonly figure: Figure
  readonly of: (system: string) => Spread | undefined
}

/**
 * The generated text of each page, by the name of its section. Without `others`, their sections are empty.
 * Throws unless all runs are of one release and one machine.
 */
export function publishedSections(
  programs: Result<ProgramSample>,
  others?: LoadsResults,
): Record<string, Record<string, string>> {
  if (others !== undefined) checkSameSetup(programs, others)
  const measured = summarize(others?.loads.samples ?? [])
  const loadRows = (list: readonly Load[]): Row[] => list.map((load) => loadRow(measured, load))
  const programRows = (names: readonly ProgramName[], roundTripMs: number): Row[] =>
    names.map((name) => programRow(programs.samples, name, roundTripMs))
  const failoverRows = failovers.map((load) => loadRow(summarize(others?.failover.samples ?? []), load))
  const allPrograms = Object.keys(tasks) as ProgramName[]
  const programTable = (roundTripMs: number): string =>
    comparisonTable(programRows(allPrograms, roundTripMs), { title: `round trip of ${roundTripMs} ms` })
  const summary = [
    ...programRows(['caller-at-leader', 'many-callers', 'bulk-load', 'listing'], 2),
    ...(others === undefined ? [] : [...failoverRows, ...loadRows([idleMemory])]),
  ]
  const summaryTable = comparisonTable(summary, { withRange: false })
  const summaryMethod = [
    `These are medians of Trivet ${versionOf(programs, 'Trivet')}. Three nodes of each system share one small machine, with fsync on.`,
    others === undefined
      ? 'The benchmark adds 2 ms to each round trip between nodes.'
      : 'For the first four rows, the benchmark adds 2 ms to each round trip between nodes.',
    ...(summaryTable.includes('inconclusive')
      ? ['_Inconclusive_ means that the runs varied so much that the results of the two systems overlap.']
      : []),
  ].join('\n')
  const ofLoads = (caption: string, text: string): string =>
    others === undefined ? '' : `${caption}\n\n${text}`
  return {
    'README.md': { speed: `${summaryTable}\n\n${summaryMethod}` },
    'docs/performance.md': {
      method: methodOf(programs, others),
      near: programTable(2),
      far: programTable(20),
      sdk: ofLoads(
        'One client calls the cluster as fast as it can. NATS is the key-value store of JetStream, and has no figure for linearizable gets:',
        comparisonTable(loadRows(sdkLoads), { title: 'calls a second', others: ['etcd', 'NATS'] }),
      ),
      http: ofLoads(
        'Without the SDK, each call is an HTTP request of its own. This load uses 64 connections to the leader:',
        comparisonTable(loadRows(httpLoads), { title: 'requests a second' }),
      ),
      redis: ofLoads(
        'Here `redis-server` is a single process that syncs each write to disk, and has no replicas to wait for:',
        comparisonTable(loadRows(redisLoads), { title: 'commands a second', others: ['redis-server'] }),
      ),
      watch: ofLoads(
        'This load makes 20 writes a second:',
        comparisonTable(loadRows(watchLoads), { title: 'from a write to its event' }),
      ),
      failover: ofLoads('A signal kills or freezes the leader:', comparisonTable(failoverRows)),
      recovery: ofLoads('Each time lasts until the node is ready:', comparisonTable(loadRows(starts))),
      resources: ofLoads(
        'Memory is resident memory, which includes mapped files:',
        comparisonTable(loadRows(resources), { title: 'for each node' }),
      ),
      'large-requests': ofLoads(
        'Each of these requests ran once, on a single node that was full of keys, tokens and leases. The delays vary widely:',
        largeRequestTable(measured),
      ),
    },
  }
}

function checkSameSetup(programs: Result<unknown>, others: LoadsResults): void {
  for (const [name, run] of Object.entries(others)) {
    for (const fact of ['Trivet', 'etcd', 'Node', 'processor', 'memory']) {
      const [expected, actual] = [programs, run].map((one) =>
        fact === 'Trivet' || fact === 'etcd' ? versionOf(one, fact) : one.facts[fact],
      )
      if (actual === expected) continue
      throw new Error(
        `The run of ${name} has ${fact} ${actual}, but that of the programs has ${expected}: measure again.`,
      )
    }
  }
}

function loadRow(measured: readonly Measured[], [label, group, scenario, figure = 'perSecond']: Load): Row {
  return { label, figure, of: (system) => find(measured, { group, scenario, system, figure }) }
}

function programRow(samples: readonly ProgramSample[], name: ProgramName, roundTripMs: number): Row {
  const runs = samples.filter((sample) => sample.program === name && sample.roundTripMs === roundTripMs)
  const task = tasks[name]
  const size = runs[0]?.size ?? 1
  const steps = typeof task === 'string' ? size : 1
  const of = (system: string): Spread | undefined => {
    const times = runs
      .filter((run) => run.system === system)
      .map((run) => ('error' in run ? Number.NaN : run.milliseconds / steps))
    return times.length === 0 || times.some(Number.isNaN) ? undefined : spreadOf(times)
  }
  return { label: typeof task === 'string' ? task : task(size), figure: 'milliseconds', of }
}

type TableOptions = {
  readonly title?: string
  /** The last column compares Trivet with the first of these systems. */
  readonly others?: readonly [string, ...string[]]
  readonly withRange?: boolean
}

function comparisonTable(
  rows: readonly Row[],
  { title = '', others = ['etcd'], withRange = true }: TableOptions = {},
): string {
  const lines = rows.map(({ label, figure, of }) => {
    const cell = (spread: Spread | undefined): string => {
      if (spread === undefined) return '–'
      const least = format(spread.least)
      const most = format(spread.most)
      const range = withRange && least !== most ? ` (${least}–${most})` : ''
      return `${format(spread.median)}${units[figure] ?? ''}${range}`
    }
    const trivet = of('Trivet')
    const other = of(others[0])
    return [
      label,
      trivet === undefined ? notMeasured : cell(trivet),
      ...others.map((system) => cell(of(system))),
      trivet === undefined || other === undefined ? '–' : compare(figure, { trivet, other }),
    ]
  })
  const rule = ['---', '---:', ...others.map(() => '---:'), '---']
  return table([[title, 'Trivet', ...others, `Trivet against ${others[0]}`], rule, ...lines])
}

/**
 * Compares two medians in words. A difference below 10% is a tie, because runs differ by that much. A lead of
 * Trivet does not count if the rounds of the two systems overlap.
 */
export function compare(
  figure: Figure,
  { trivet, other }: { readonly trivet: Spread; readonly other: Spread },
): string {
  const [above, below] = figure === 'perSecond' ? [trivet, other] : [other, trivet]
  const isSize = figure === 'megabytes' || figure === 'writtenForEach'
  const lead = above.median / below.median
  const times = (ratio: number): string => `${ratio.toFixed(ratio >= 10 ? 0 : 1)} ×`
  if (lead >= 1.1 && above.least <= below.most) return 'inconclusive'
  if (lead >= 1.1) return `${times(lead)} ${isSize ? 'less' : 'faster'}`
  return lead > 1 / 1.1 ? 'tie' : `**${times(1 / lead)} ${isSize ? 'more' : 'slower'}**`
}

function largeRequestTable(measured: readonly Measured[]): string {
  const lines = Object.entries(largeRequests).map(([scenario, label]) => {
    const wait = find(measured, { group: 'worst-case', scenario, system: 'Trivet', figure: 'wait' })
    return [label, wait === undefined ? notMeasured : `${format(wait.median)} ms`]
  })
  return table([['request at its limit', 'slowest write in another store'], ['---', '---:'], ...lines])
}

function methodOf(programs: Result<ProgramSample>, others: LoadsResults | undefined): string {
  const { Node, processor, memory } = programs.facts
  const roundsOf = ({ facts }: Result<unknown>): number => Number.parseInt(facts['rounds'] ?? '', 10)
  const report = (label: string, name: string): string => `[${label}](../bench/results/${name}.md)`
  const lines = [
    `The figures are of Trivet ${versionOf(programs, 'Trivet')} on Node ${Node}, and of etcd ${versionOf(programs, 'etcd')}. The machine: ${processor}, ${memory} of memory.`,
    `The ${report('ordinary programs', 'programs')} ran for ${roundsOf(programs)} rounds.`,
  ]
  if (others === undefined) return [...lines, 'The other loads have no figures for this version.'].join('\n')
  const { loads, failover } = others
  const trials = failover.samples.filter(
    ({ scenario, system }) => scenario.endsWith('(SIGSTOP)') && system === 'Trivet',
  ).length
  const nats = loads.notes.map((note) => /^NATS is ([^,]+)/.exec(note)?.[1]).find(Boolean)
  return [
    ...lines,
    `Each ${report('failover', 'failover')} had ${trials} trials.`,
    `The ${report('other loads', 'loads')} ran for at least ${roundsOf(loads)} rounds unless noted, with NATS ${nats ?? notMeasured}.`,
  ].join('\n')
}

/** The version of a system in a run, without the commit or the flags that follow it. */
function versionOf({ facts }: Result<unknown>, system: 'Trivet' | 'etcd'): string {
  return facts[system]?.split(',')[0] ?? notMeasured
}

function format(value: number): string {
  const digits = value < 10 && !Number.isInteger(value) ? 1 : 0
  return value.toLocaleString('en-US', { minimumFractionDigits: digits, maximumFractionDigits: digits })
}

function table(lines: readonly (readonly string[])[]): string {
  return lines.map((cells) => `| ${cells.join(' | ')} |`).join('\n')
}

/** Replaces the text between a section's markers. Throws if the page lacks a marker. */
export function withSection(
  page: string,
  { name, text }: { readonly name: string; readonly text: string },
): string {
  const begin = `<!-- ${name}: made by \`npm run bench:publish\` -->`
  const end = `<!-- /${name} -->`
  const from = page.indexOf(begin)
  const to = page.indexOf(end, from)
  if (from < 0 || to < 0) throw new Error(`The page has no line ${from < 0 ? begin : end}.`)
  return `${page.slice(0, from)}${[begin, text, page.slice(to)].filter(Boolean).join('\n\n')}`
}

// `npm run bench` measures Trivet, etcd and NATS on this machine, interleaved in one run. `-- --help` lists
// the flags.
//
// `scenarios/` has the groups of loads. The results go to `bench/results/`, even if a group fails or the run
// is stopped. docs/internals/benchmarks.md explains the method.

import { join, resolve } from 'node:path'
import type { Bench, Group } from './bench.ts'
import { findLoadTool } from './loads/http-load.ts'
import { commitOf, load, machineFacts } from './machine.ts'
import { type Options, readOptions, usage } from './options.ts'
import { writeResults } from './report/files.ts'
import { headlineRows, targetRows } from './report/headline.ts'
import { headlineTable } from './report/markdown.ts'
import type { Sample } from './report/samples.ts'
import { allocation } from './scenarios/allocation.ts'
import { application } from './scenarios/application.ts'
import { catchUp } from './scenarios/catch-up.ts'
import { clients } from './scenarios/clients.ts'
import { failover } from './scenarios/failover.ts'
import { history } from './scenarios/history.ts'
import { http, mixed, nodes, values } from './scenarios/http.ts'
import { million } from './scenarios/million.ts'
import { peers } from './scenarios/peers.ts'
import { redis } from './scenarios/redis.ts'
import { release } from './scenarios/release.ts'
import { makeReady, targetRounds, withClusters } from './scenarios/rounds.ts'
import { size } from './scenarios/size.ts'
import { start } from './scenarios/start.ts'
import { threads } from './scenarios/threads.ts'
import { warmClient } from './scenarios/warm-client.ts'
import { watchDelay } from './scenarios/watch-delay.ts'
import { worstCase } from './scenarios/worst-case.ts'
import type { Engine } from './systems/engine.ts'
import { installedEtcd } from './systems/etcd.ts'
import { thisTrivet, trivetAt } from './systems/trivet.ts'

const root = join(import.meta.dirname, '..')

/**
 * The order matters where groups share clusters. `watch-delay` needs quiet clusters and `catch-up` needs
 * empty ones, so both come first. `failover` and `size` come last, because they leave restarted nodes cold.
 */
const groups: readonly Group[] = [
  watchDelay,
  http,
  peers,
  clients,
  mixed,
  redis,
  failover,
  catchUp,
  million,
  size,
  warmClient,
  release,
  application,
  allocation,
  start,
  threads,
  history,
  values,
  nodes,
  worstCase,
]

/** A load average above this value means that another program is using the machine. */
const busyLoad = 1

/** Notes are cut to this many characters, because a failed program can print a lot. */
const longestNote = 600

async function findSystems({ baseline, withEtcd }: Options, note: (text: string) => void): Promise<Engine[]> {
  const systems = [await thisTrivet()]
  if (baseline !== undefined) systems.push(await trivetAt(baseline))
  if (!withEtcd) return systems
  const etcd = await installedEtcd()
  if (etcd === undefined) {
    note('There is no etcd on the PATH (Debian: etcd-server), so Trivet was measured alone, without ratios.')
  } else systems.push(etcd)
  return systems
}

/** Both builds run without the Redis protocol, because it takes memory and a release may lack it. */
async function findReleasePair({ release: directory }: Options): Promise<Bench['releasePair']> {
  if (directory === undefined) return undefined
  return [
    { ...(await trivetAt(root)), name: 'Trivet' },
    { ...(await trivetAt(directory)), name: 'the release' },
  ]
}

/** One line of progress. */
function progress({ group, scenario, system, figures }: Sample): void {
  const shown = Object.entries(figures).map(([name, value]) => `${name} ${Number(value.toPrecision(4))}`)
  console.error(`${group}: ${scenario}: ${system}: ${shown.join(', ')}`)
}

/** Runs the groups one after the other; returns how many failed. `onEnd` is called after each. */
async function runAll(
  chosen: readonly Group[],
  bench: Bench,
  onEnd: (name: string, seconds: string) => void,
): Promise<number> {
  let failures = 0
  const attempt = async ({ name, title }: Pick<Group, 'name' | 'title'>, run: () => Promise<void>) => {
    console.error(`\n${name}: ${title}`)
    const begun = performance.now()
    try {
      await run()
    } catch (error) {
      // The run goes on, so that the other groups' figures are not lost.
      failures += 1
      const why = error instanceof Error ? error.message : String(error)
      bench.note(`The group "${name}" was not measured to its end: ${why}`)
    }
    onEnd(name, ((performance.now() - begun) / 1000).toFixed(0))
  }
  const sharing = chosen.filter((group) => 'runShared' in group)
  if (sharing.length > 0) {
    await attempt({ name: 'all on warm clusters', title: 'starting them' }, () =>
      withClusters(bench, 3, async (clusters) => {
        await makeReady(bench, clusters)
        for (const group of sharing) await attempt(group, () => group.runShared(bench, clusters))
      }),
    )
  }
  const large = chosen.filter((group) => 'runLarge' in group)
  if (large.length > 0) {
    await attempt({ name: 'all on large clusters', title: 'starting them' }, () =>
      withClusters(bench, 3, async (clusters) => {
        for (const group of large) await attempt(group, () => group.runLarge(bench, clusters))
      }),
    )
  }
  for (const group of chosen) if ('run' in group) await attempt(group, () => group.run(bench))
  return failures
}

/** Collects the report's notes without duplicates, because every round may add the same note. */
function notebook(): { readonly notes: readonly string[]; readonly note: Bench['note'] } {
  const notes: string[] = []
  const note = (sentence: string) => {
    const text = sentence.replaceAll(/\s+/g, ' ').slice(0, longestNote)
    if (notes.includes(text)) return
    console.error(text)
    notes.push(text)
  }
  return { notes, note }
}

async function main(args: readonly string[]): Promise<number> {
  const names = groups.map(({ name }) => name)
  if (args.includes('--help')) {
    console.log(usage(groups))
    return 0
  }
  if (process.platform !== 'linux') {
    throw new Error('Processor time and memory are read from /proc: this runs on Linux only.')
  }
  const options = readOptions(args, names)
  const { rounds, seconds, warmUpSeconds, quick, published, only, rows, withNats } = options
  const begun = new Date()
  const loadBefore = load()
  const { notes, note } = notebook()
  if (loadBefore.lastMinute > busyLoad) {
    note(
      `The machine was busy with something else when this run began (${loadBefore.words}): do not believe it.`,
    )
  }
  const samples: Sample[] = []
  const record = (sample: Sample) => {
    progress(sample)
    samples.push(sample)
  }
  const systems = await findSystems(options, note)
  const tool = await findLoadTool()
  const chosen = groups.filter(({ name }) => only === undefined || only.includes(name))
  const releasePair = await findReleasePair(options)
  const commit = (await commitOf(root)) ?? 'unknown'
  const released = options.release === undefined ? undefined : await commitOf(options.release)
  const date = begun.toISOString().slice(0, 16).replace('T', ' ')
  const command = `npm run bench${args.length > 0 ? ` -- ${args.map((arg) => (arg === options.release ? 'DIR' : arg)).join(' ')}` : ''}`
  const stamp = date.replace(' ', '-').replace(':', '')
  const times: string[] = []
  let isWhole = false
  const write = (): string => {
    const minutes = ((Date.now() - begun.getTime()) / 60_000).toFixed(0)
    const facts: [string, string][] = [
      ...machineFacts(),
      ...systems.map(({ name, version }): [string, string] => [name, version]),
      ['commit', released === undefined ? commit : `${commit}; the release: ${released}`],
      ['load generator', `${tool.name}; clients: one process each`],
      [
        'rounds',
        `${rounds} of ${seconds} s for each load, after ${warmUpSeconds} s that do not count; ${targetRounds(bench)} for the targets; the whole run took ${minutes} minutes`,
      ],
      ['seconds of each group', times.join('; ')],
      ['load of the machine', `${loadBefore.words} before (1, 5, 15 minutes), ${load().words} after`],
    ]
    const allNotes = isWhole
      ? notes
      : ['The run has not come to its end: groups and rounds are missing.', ...notes]
    return writeResults(
      resolve(options.out ?? join(root, 'bench/results')),
      args.includes('--quick') ? `${stamp}-quick` : stamp,
      { circumstances: { date, command, facts }, groups: chosen, samples, notes: allNotes },
    )
  }
  // Writes the report however the run ends, and before the slow cleanup of processes and data.
  process.prependOnceListener('exit', () => {
    const tables = [...headlineTable(headlineRows(samples)), ...headlineTable(targetRows(samples), 'Targets')]
    const path = write()
    console.error(['', ...tables].join('\n'))
    console.log(path)
  })
  const settings = { withNats, rounds, seconds, warmUpSeconds, quick, published, rows }
  const bench: Bench = { ...settings, systems, releasePair, tool, record, note }
  const failures = await runAll(chosen, bench, (name, took) => {
    console.error(`${name}: took ${took} s`)
    times.push(`${name} ${took}`)
    write()
  })
  isWhole = true
  return failures === 0 ? 0 : 1
}

try {
  process.exitCode = await main(process.argv.slice(2))
} catch (error) {
  console.error(error instanceof Error ? error.message : String(error))
  process.exitCode = 2
}

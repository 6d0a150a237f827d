// `npm run bench:programs`: ordinary programs with a delay between the nodes, beside a release and etcd. docs/internals/benchmarks.md has
// the method.

import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { commitOf, load, machineFacts } from './machine.ts'
import { programs } from './programs/all.ts'
import { besideWriterPrograms } from './programs/beside-writer.ts'
import { type BulkProgram, bulkPrograms, redisMset } from './programs/bulk.ts'
import { embeddedPrograms, interfacePrograms, programsByInterface } from './programs/interfaces.ts'
import { runProgram } from './programs/program.ts'
import { rangePrograms } from './programs/ranges.ts'
import { fill, Relays, removalDelayMs, type System, settle, startSystem } from './programs/systems.ts'
import { countTable, meanTable, type Sample, timeTable } from './programs/table.ts'
import type { Engine } from './systems/engine.ts'
import { installedEtcd } from './systems/etcd.ts'
import { thisTrivet, trivetAt } from './systems/trivet.ts'

const root = join(import.meta.dirname, '..')
const namesOf = (group: readonly BulkProgram[]): string[] => group.map(({ name }) => name)
const allPrograms = [
  ...programs,
  ...bulkPrograms,
  ...rangePrograms,
  ...besideWriterPrograms,
  ...interfacePrograms,
  ...embeddedPrograms,
]

/** `--programs` takes the names of these groups too. A program's row is in the table of the first group that has it. */
const groups = new Map<string, readonly BulkProgram[]>(
  Object.entries({
    bulk: bulkPrograms,
    ...programsByInterface,
    interfaces: interfacePrograms,
    embedded: embeddedPrograms,
  }),
)

/**
 * The two round trips of `--count`. Programs have the same size with both, so any difference in time comes
 * from the links.
 */
const countedLinks = { shortMs: 20, longMs: 220 }

const usage = `npm run bench:programs -- [options]

  --release DIR       a built checkout of a release, which runs with its own SDK
  --systems A,B       of trivet, release and etcd (all; release needs --release)
  --programs A,B      of ${namesOf(programs).join(', ')} (all of these),
                      and of ${namesOf(bulkPrograms).join(', ')} ("bulk" names them all),
                      and of ${namesOf([...rangePrograms, ...besideWriterPrograms]).join(', ')},
                      and of the groups ${Object.keys(programsByInterface).join(', ')} ("interfaces" names them all) and embedded,
                      or of their programs, such as rest-list-large
  --round-trips A,B   between nodes, in milliseconds (0,2,20)
  --count             count round trips instead, which also works on a busy machine
  --rounds N          how often each program runs (7; with --count: 3)
  --warm-up N         rounds before those, without a delay, that do not count (2)
  --threads N         Trivet's threads for clients (the node's default)
  --voters N          nodes of each system (3)
  --tls               clients use TLS
  --fresh             do not age the stores; with --warm-up 0 --rounds 1, this measures clusters that have just started
  --fill N            further keys that each store gets before the first round (0)
  --out DIR           where the table and the samples go (bench/results)`

type Options = {
  readonly release: string | undefined
  readonly systems: readonly string[]
  readonly programs: readonly BulkProgram[]
  readonly roundTrips: readonly number[]
  readonly counts: boolean
  readonly rounds: number
  readonly warmUp: number
  readonly threads: number | undefined
  readonly voters: number
  readonly hasTls: boolean
  readonly isFresh: boolean
  readonly embedsLeader: boolean
  readonly fill: number
  readonly out: string
}

function readOptions(args: string[]): Options {
  const text = { type: 'string' } as const
  const { values } = parseArgs({
    args,
    options: {
      release: text,
      systems: text,
      programs: text,
      'round-trips': text,
      count: { type: 'boolean', default: false },
      rounds: text,
      'warm-up': text,
      threads: text,
      voters: text,
      tls: { type: 'boolean', default: false },
      fresh: { type: 'boolean', default: false },
      fill: text,
      out: text,
    },
  })
  const { release, count, threads } = values
  if (count && values['round-trips'] !== undefined) throw new Error('--count chooses its own round trips.')
  const chosen = someOf([...namesOf(allPrograms), ...groups.keys()], {
    flag: 'programs',
    given: values.programs ?? namesOf(programs).join(),
  }).flatMap((name) => groups.get(name)?.map((program) => program.name) ?? name)
  const embeddedCount = chosen.filter((name) => namesOf(embeddedPrograms).includes(name)).length
  if (embeddedCount > 0 && embeddedCount < chosen.length)
    throw new Error('The embedded programs need other clusters than the rest: give them a run of their own.')
  const available = ['trivet', ...(release === undefined ? [] : ['release']), 'etcd']
  const roundTrips = (values['round-trips'] ?? '0,2,20').split(',')
  return {
    release,
    systems: someOf(available, { flag: 'systems', given: values.systems }),
    programs: allPrograms.filter(({ name }) => chosen.includes(name)),
    roundTrips: count
      ? Object.values(countedLinks)
      : [...new Set(roundTrips.map((given) => wholeNumber({ flag: 'round-trips', given })))],
    counts: count,
    rounds: wholeNumber({ flag: 'rounds', given: values.rounds ?? (count ? '3' : '7') }, 1),
    warmUp: wholeNumber({ flag: 'warm-up', given: values['warm-up'] ?? '2' }),
    threads: threads === undefined ? undefined : wholeNumber({ flag: 'threads', given: threads }),
    voters: wholeNumber({ flag: 'voters', given: values.voters ?? '3' }, 3),
    hasTls: values.tls,
    isFresh: values.fresh,
    embedsLeader: embeddedCount > 0,
    fill: wholeNumber({ flag: 'fill', given: values.fill ?? '0' }),
    out: values.out ?? join(root, 'bench/results'),
  }
}

type Flag<Given> = { readonly flag: string; readonly given: Given }

function someOf(names: readonly string[], { flag, given }: Flag<string | undefined>): readonly string[] {
  const chosen = given?.split(',') ?? names
  const unknown = chosen.find((name) => !names.includes(name))
  if (unknown !== undefined) throw new Error(`--${flag} takes ${names.join(', ')}, not "${unknown}".`)
  return names.filter((name) => chosen.includes(name))
}

function wholeNumber({ flag, given }: Flag<string>, least = 0): number {
  if (/^\d{1,8}$/.test(given) && Number(given) >= least) return Number(given)
  throw new Error(`--${flag} takes a whole number from ${least} on, not "${given}".`)
}

async function findEngines({ systems, release, programs }: Options): Promise<Engine[]> {
  const speaksRedis = [redisMset, ...programsByInterface.redis].some((program) => programs.includes(program))
  const engines: Engine[] = []
  if (systems.includes('trivet')) {
    const version = `${(await thisTrivet()).version}, commit ${await commitOf(root)}`
    engines.push({ ...(await trivetAt(root, { speaksRedis })), name: 'Trivet', version })
  }
  if (systems.includes('release') && release !== undefined) {
    const engine = await trivetAt(release, { speaksRedis })
    const { version } = JSON.parse(await readFile(join(release, 'package.json'), 'utf8'))
    engines.push({ ...engine, name: version, version: `commit ${await commitOf(release)}` })
  }
  if (systems.includes('etcd')) {
    const etcd = await installedEtcd()
    if (etcd === undefined)
      throw new Error('There is neither Go nor etcd on the PATH: leave etcd out of --systems.')
    engines.push(etcd)
  }
  return engines
}

function sizeOf({ sizes }: BulkProgram, { counts }: Options, roundTripMs: number): number {
  if (counts) return sizes.counted
  if (roundTripMs === 0) return sizes.local
  return roundTripMs < 20 ? sizes.near : sizes.far
}

type Round = { readonly round: number; readonly roundTripMs: number }

/** Runs each program on all systems. The system that begins changes with each program and each round. */
async function runRound(
  systems: readonly System[],
  options: Options,
  { round, roundTripMs }: Round,
): Promise<Sample[]> {
  const samples: Sample[] = []
  const settleAll = async (): Promise<void> => {
    if (!(await settle(systems)))
      console.error('The nodes are still busy, and the next program begins anyway.')
  }
  for (const [at, program] of options.programs.entries()) {
    const size = sizeOf(program, options, roundTripMs)
    const first = (round + at) % systems.length
    for (const { cluster, subject } of [...systems.slice(first), ...systems.slice(0, first)]) {
      if (program.etcd === undefined && !cluster.engine.isTrivet) continue
      const run = { program: program.name, size, system: cluster.engine.name, roundTripMs, round }
      try {
        const milliseconds = await runProgram(program, await subject(), { size, settle: settleAll })
        samples.push({ ...run, milliseconds })
      } catch (error) {
        console.error(`${program.name} failed on ${run.system}:`, error)
        samples.push({ ...run, error: String(error) })
      }
      if (program.deletesLargeRange && cluster.engine.isTrivet) await delay(removalDelayMs)
    }
  }
  return samples
}

function announce(step: string): void {
  console.error(`${process.uptime().toFixed(0)} s: ${step}`)
}

/** How long the nodes may compact their files after a fill, before the first round begins anyway. */
const afterFillLimitMs = 60_000

async function measure(engines: readonly Engine[], options: Options): Promise<Sample[]> {
  await using stack = new AsyncDisposableStack()
  const relays = stack.use(new Relays())
  const { threads, voters, hasTls, isFresh, embedsLeader } = options
  const systemOptions = { startRelay: relays.start, threads, voters, hasTls, isFresh, embedsLeader }
  const systems: System[] = []
  for (const engine of engines) {
    announce(`starting ${engine.name}`)
    systems.push(await startSystem(engine, systemOptions, stack))
  }
  if (options.fill > 0) {
    announce(`filling each store with ${options.fill} keys`)
    await Promise.all(systems.map((system) => fill(system, options.fill)))
    await settle(systems, afterFillLimitMs)
  }
  for (let round = 0; round < options.warmUp; round++) {
    announce(`warm-up ${round + 1} of ${options.warmUp}`)
    await runRound(systems, options, { round, roundTripMs: 0 })
  }
  const samples: Sample[] = []
  for (const roundTripMs of options.roundTrips) {
    await relays.setRoundTrip(roundTripMs)
    for (let round = 0; round < options.rounds; round++) {
      announce(`${roundTripMs} ms, round ${round + 1} of ${options.rounds}`)
      samples.push(...(await runRound(systems, options, { round, roundTripMs })))
    }
  }
  return samples
}

/** A heading and a table for each group of programs that has run. */
function tablesOf(samples: readonly Sample[], systems: readonly string[], { counts }: Options): string[] {
  const groupOf = ({ program }: Sample): string =>
    [...groups].find(([, group]) => namesOf(group).includes(program))?.[0] ?? 'ordinary'
  return [...Map.groupBy(samples, groupOf)].flatMap(([group, own]) => [
    `# The ${group} programs: ${counts ? 'round trips' : 'times'}`,
    counts ? countTable(own, systems, countedLinks) : timeTable(own, systems),
    ...(!counts && systems.length > 1 ? [meanTable(own, systems)] : []),
  ])
}

async function main(args: string[]): Promise<number> {
  if (args.includes('--help')) {
    console.log(usage)
    return 0
  }
  const options = readOptions(args)
  const stamp = new Date().toISOString().slice(0, 16).replace('T', '-').replace(':', '')
  const loadBefore = load().words
  const engines = await findEngines(options)
  const samples = await measure(engines, options)
  const names = engines.map(({ name }) => name)
  const facts = {
    ...Object.fromEntries([...machineFacts(), ...engines.map(({ name, version }) => [name, version])]),
    rounds: `${options.rounds}, after ${options.warmUp} that do not count`,
    'client threads': options.threads ?? 'the default',
    ...(options.voters !== 3 && { voters: options.voters }),
    ...(options.hasTls && { clients: 'use TLS' }),
    ...(options.isFresh && { stores: 'not aged' }),
    ...(options.fill > 0 && { 'further keys in each store': options.fill }),
    'load of the machine before the run': loadBefore,
  }
  const factLines = Object.entries(facts).map(([name, value]) => `- ${name}: ${value}`)
  const report = [...tablesOf(samples, names, options), factLines.join('\n')].join('\n\n')
  console.log(report)
  const path = join(options.out, `${stamp}-${options.counts ? 'round-trips' : 'programs'}`)
  await mkdir(options.out, { recursive: true })
  await writeFile(`${path}.md`, `${report}\n`)
  await writeFile(`${path}.json`, `${JSON.stringify({ facts, samples }, undefined, 2)}\n`)
  announce(`wrote ${path}.md and .json`)
  return samples.some((sample) => 'error' in sample) ? 1 : 0
}

try {
  process.exitCode = await main(process.argv.slice(2))
} catch (error) {
  console.error(error instanceof Error ? error.message : String(error))
  process.exitCode = 2
}

// The flags of `npm run bench`.

import { parseArgs } from 'node:util'
import type { Group } from './bench.ts'
import { largeRequests } from './report/published.ts'

export type Options = {
  /** Only the main loads of each group. */
  readonly quick: boolean
  /** Only the loads whose figures are published. */
  readonly published: boolean
  /** The names of the groups to run. By default all groups run. */
  readonly only: readonly string[] | undefined
  /**
   * The group `worst-case` runs only rows whose names contain one of these texts. By default all rows run.
   */
  readonly rows: readonly string[] | undefined
  readonly rounds: number
  readonly seconds: number
  readonly warmUpSeconds: number
  /** Another checkout to measure beside this one. */
  readonly baseline: string | undefined
  /** Another checkout, which only the group `release` measures. */
  readonly release: string | undefined
  readonly withEtcd: boolean
  readonly withNats: boolean
  /** The directory for the results. */
  readonly out: string | undefined
}

export const usage = (groups: readonly Group[]) => `npm run bench -- [options]

  --quick            the heart of it in less than three minutes
  --headline         the loads of the report's first table, in five rounds: about 11 minutes with a baseline
  --published        the loads of the README and docs/performance.md, except failover: about 20 minutes
  --only A,B         these groups alone
  --rows A,B         of the group worst-case, only rows whose names contain one of these
  --rounds N         how often each load is repeated, in turns (5; quick and published: 3)
  --seconds N        how long each load lasts (4; quick, headline and published: 2)
  --warm-up N        how long new clusters are under load before anything counts, in seconds (30; quick: 3; headline: 8; published: 20)
  --baseline DIR     also measure the build of another checkout
  --release DIR      the same, but only in the group release
  --without-etcd     leave etcd out
  --without-nats     leave NATS out
  --out DIR          where the results go (bench/results)

Groups:
${groups.map(({ name, title }) => `  ${name.padEnd(19)}${title}`).join('\n')}`

const presets = {
  whole: { only: undefined, rounds: 5, seconds: 4, warmUp: 30 },
  quick: { only: ['http', 'clients', 'failover'], rounds: 3, seconds: 2, warmUp: 3 },
  headline: {
    only: ['http', 'peers', 'watch-delay', 'failover', 'application', 'allocation', 'start'],
    rounds: 5,
    seconds: 2,
    warmUp: 8,
  },
  published: {
    only: [
      ...['watch-delay', 'http', 'peers', 'redis', 'catch-up', 'million', 'size'],
      ...['start', 'values', 'worst-case'],
    ],
    rounds: 3,
    seconds: 2,
    warmUp: 20,
  },
}

/** Throws a readable error for invalid arguments. */
export function readOptions(args: readonly string[], groups: readonly string[]): Options {
  const { values } = parseArgs({
    args: [...args],
    options: {
      quick: { type: 'boolean', default: false },
      headline: { type: 'boolean', default: false },
      published: { type: 'boolean', default: false },
      only: { type: 'string' },
      rows: { type: 'string' },
      rounds: { type: 'string' },
      seconds: { type: 'string' },
      'warm-up': { type: 'string' },
      baseline: { type: 'string' },
      release: { type: 'string' },
      'without-etcd': { type: 'boolean', default: false },
      'without-nats': { type: 'boolean', default: false },
      out: { type: 'string' },
    },
  })
  const quick = values.quick || values.headline
  const preset =
    presets[values.headline ? 'headline' : quick ? 'quick' : values.published ? 'published' : 'whole']
  const only = values.only?.split(',').map((name) => name.trim())
  const unknown = only?.find((name) => !groups.includes(name))
  if (unknown !== undefined) {
    throw new Error(
      `There is no group "${unknown}": --only takes ${groups.join(', ')}, with commas between them.`,
    )
  }
  return {
    quick,
    published: values.published,
    only: only ?? preset.only,
    rows: values.rows?.split(',') ?? (values.published ? Object.keys(largeRequests) : undefined),
    rounds: positive('rounds', values.rounds, preset.rounds),
    seconds: positive('seconds', values.seconds, preset.seconds),
    warmUpSeconds: positive('warm-up', values['warm-up'], preset.warmUp),
    baseline: values.baseline,
    release: values.release,
    withEtcd: !values['without-etcd'],
    withNats: !values['without-nats'],
    out: values.out,
  }
}

function positive(name: string, given: string | undefined, otherwise: number): number {
  if (given === undefined) return otherwise
  if (/^[1-9]\d*$/.test(given)) return Number(given)
  throw new Error(`--${name} takes a whole number from 1 on, not "${given}".`)
}

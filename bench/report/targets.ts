// What the comparison is to show, and whether it does: ratios to etcd and NATS in the same run, and a few absolute bounds.

import type { Spread } from '../statistics.ts'
import { type Figure, find, type Measured } from './samples.ts'

export type Verdict = {
  readonly what: string
  readonly reach: string
  /** In words; undefined when it was not measured. */
  readonly reached: string | undefined
  readonly isMet: boolean | undefined
}

type Place = { readonly group: string; readonly scenario: string; readonly figure: Figure }

type Target = {
  readonly what: string
  readonly reach: string
  readonly judge: (look: (place: Place, system?: string) => Spread | undefined) => Judged | undefined
}

type Judged = { readonly reached: string; readonly isMet: boolean }

/** Trivet's figure must be at least, or at most, so many times that of `other`. */
function ratio(
  what: string,
  place: Place,
  bound: { readonly atLeast: number } | { readonly atMost: number },
  other = 'etcd',
): Target {
  const least = 'atLeast' in bound
  const limit = 'atLeast' in bound ? bound.atLeast : bound.atMost
  return {
    what,
    reach: `${least ? 'at least' : 'at most'} ${limit} times`,
    judge: (look) => {
      const [ours, theirs] = [look(place), look(place, other)]
      if (ours === undefined || theirs === undefined) return undefined
      const times = ours.median / theirs.median
      return { reached: `${times.toFixed(2)} times`, isMet: least ? times >= limit : times <= limit }
    },
  }
}

/** Trivet's own figure must stay below a bound, by its median or its worst. */
function bounded(
  what: string,
  place: Place,
  bound: { unit: string; median?: number; most?: number; system?: string },
): Target {
  const { unit, median, most, system } = bound
  const words = [
    ...(median === undefined ? [] : [`median ${median} ${unit}`]),
    ...(most === undefined ? [] : [`worst ${most} ${unit}`]),
  ]
  return {
    what,
    reach: words.join(', '),
    judge: (look) => {
      const ours = look(place, system)
      if (ours === undefined) return undefined
      const shown = (value: number) => (value < 10 ? value.toFixed(2) : value.toFixed(0))
      return {
        reached: `median ${shown(ours.median)} ${unit}, worst ${shown(ours.most)} ${unit}`,
        isMet:
          ours.median <= (median ?? Number.POSITIVE_INFINITY) &&
          ours.most <= (most ?? Number.POSITIVE_INFINITY),
      }
    },
  }
}

function atLeader(verb: string, connections: string, figure: Figure): Place {
  return { group: 'http', scenario: `${verb}, ${connections}, at the leader`, figure }
}

function ofPeers(scenario: string, figure: Figure = 'perSecond'): Place {
  return { group: 'peers', scenario, figure }
}

const loads = ['64 connections', '256 connections'] as const

const throughput = (verb: string, times: number) =>
  loads.flatMap((connections) => [
    ratio(`HTTP ${verb}, ${connections}: throughput`, atLeader(verb, connections, 'perSecond'), {
      atLeast: times,
    }),
    ratio(`HTTP ${verb}, ${connections}: p99`, atLeader(verb, connections, 'p99'), { atMost: 0.5 }),
  ])

const put = (keys: string): Place => ({
  group: 'size',
  scenario: `PUT, 64 connections, ${keys}`,
  figure: 'perSecond',
})

const threaded = 'Trivet, a thread for clients'

/** A figure of Trivet with a thread for clients must stay below a bound. */
function threadBound(verb: string, most: number): Target {
  const place: Place = {
    group: 'threads',
    scenario: `${verb}, 64 connections, at the leader`,
    figure: 'mainThread',
  }
  return bounded(`the leader's main thread, with a thread for clients: a ${verb}`, place, {
    unit: 'µs',
    median: most,
    system: threaded,
  })
}

const targets: readonly Target[] = [
  ...['the leader', 'a follower'].map((place) =>
    bounded(
      `80 ms links: a 4 MiB PUT at ${place}`,
      { group: 'links', scenario: `PUT of 4 MiB at ${place}`, figure: 'milliseconds' },
      { unit: 'ms', median: 1000 },
    ),
  ),
  {
    what: '80 ms links: a snapshot',
    reach: 'at least 30 MB/s',
    judge: (look) => {
      const scenario = 'a snapshot, until it is synced and verified'
      const ours = look({ group: 'links', scenario, figure: 'megabytesPerSecond' })
      return ours && { reached: `${ours.median.toFixed(0)} MB/s`, isMet: ours.median >= 30 }
    },
  },
  // One round trip, and 16 ms for the work of the nodes and the proxy.
  bounded(
    '80 ms links: a linearizable GET at a follower',
    { group: 'links', scenario: 'linearizable GET at a follower', figure: 'roundTrips' },
    { unit: 'round trips', median: 1.2 },
  ),
  threadBound('PUT', 30),
  threadBound('GET', 8),
  ratio('sets, 256 callers: ÷ NATS', ofPeers('set, 256 at a time'), { atLeast: 1.2 }, 'NATS'),
  ratio("sets, 256 callers: ÷ etcd's Go client", ofPeers('set, 256 at a time'), { atLeast: 3 }),
  ratio(
    'sets, one caller, first 3 s of a client process: ÷ NATS',
    ofPeers('set, 1 at a time, first 3 s of a client'),
    { atLeast: 0.7 },
    'NATS',
  ),
  ratio('gets with maxStale, one caller: ÷ NATS', ofPeers('stale get, 1 at a time'), { atLeast: 1 }, 'NATS'),
  ratio("linearizable get, one caller, p50: ÷ etcd's Go client", ofPeers('get, 1 at a time', 'p50'), {
    atMost: 0.8,
  }),
  ratio("set, one caller, p50: ÷ etcd's Go client", ofPeers('set, 1 at a time', 'p50'), { atMost: 1 }),
  bounded(
    'an idle node',
    { group: 'calm', scenario: 'three nodes that nobody asks', figure: 'idle' },
    { unit: '% of a core', median: 1 },
  ),
  ...throughput('PUT', 2),
  ...loads.map((connections) =>
    ratio(`HTTP PUT, ${connections}: processor time`, atLeader('PUT', connections, 'cpu'), { atMost: 0.4 }),
  ),
  ratio('HTTP PUT, 1 connection: p50', atLeader('PUT', '1 connection', 'p50'), { atMost: 1 }),
  ...throughput('GET', 4),
  ...(['set', 'get'] as const).flatMap((operation) =>
    [64, 256].map((callers) =>
      ratio(
        `clients, ${callers} concurrent ${operation}s: throughput`,
        { group: 'clients', scenario: `${operation}, ${callers} at a time`, figure: 'perSecond' },
        { atLeast: operation === 'set' ? 3 : 4 },
      ),
    ),
  ),
  ratio(
    'a cluster in its first seconds, PUT: throughput',
    {
      group: 'calm',
      scenario: 'PUT, 64 connections, the first 5 s of a new cluster',
      figure: 'perSecond',
    },
    { atLeast: 1 },
  ),
  ...['4 KiB, 64', '64 KiB, 16', '1 MiB, 4'].map((size) =>
    ratio(
      `PUT of ${size} connections: throughput`,
      { group: 'values', scenario: `PUT of ${size} connections`, figure: 'perSecond' },
      { atLeast: 1.5 },
    ),
  ),
  bounded(
    'SIGKILL of the leader to the next acknowledged write',
    { group: 'failover', scenario: 'the leader killed (SIGKILL)', figure: 'milliseconds' },
    { unit: 'ms', median: 150, most: 400 },
  ),
  bounded(
    'a hung leader (SIGSTOP)',
    { group: 'failover', scenario: 'the leader hung (SIGSTOP)', figure: 'milliseconds' },
    { unit: 'ms', most: 2000 },
  ),
  bounded(
    'resident memory per node, idle',
    { group: 'size', scenario: 'resident memory, idle, just started', figure: 'megabytes' },
    { unit: 'MB', median: 100 },
  ),
  bounded(
    'resident memory per node, 1,000,000 keys',
    { group: 'size', scenario: 'resident memory, 1,000,000 keys, after the PUTs', figure: 'megabytes' },
    { unit: 'MB', median: 400 },
  ),
  bounded(
    'start after a kill with 1,000,000 keys until ready',
    {
      group: 'size',
      scenario: 'start of a killed follower with 1,000,000 keys until ready',
      figure: 'seconds',
    },
    { unit: 's', median: 5 },
  ),
  ...['PUT, history grows', 'PUT, history at its bound']
    .flatMap((scenario) => [scenario, `${scenario}, side by side`])
    .map((scenario) =>
      ratio(
        `${scenario}: CPU against a store without history`,
        { group: 'history', scenario, figure: 'cpu' },
        { atMost: 1.15 },
        'Trivet without history',
      ),
    ),
  ratio(
    'mirror.get against a Map lookup',
    { group: 'mirror', scenario: 'get', figure: 'nanoseconds' },
    { atMost: 2 },
    'Map',
  ),
  {
    what: 'a past read, 1,000,000 kept changes against 100,000',
    reach: 'at most 2 times',
    judge: (look) => {
      const [many, few] = ['1,000,000', '100,000'].map((count) =>
        look({ group: 'history', scenario: `past GET, ${count} kept changes`, figure: 'p50' }),
      )
      if (many === undefined || few === undefined) return undefined
      const times = many.median / few.median
      return { reached: `${times.toFixed(2)} times`, isMet: times <= 2 }
    },
  },
  {
    what: 'a snapshot to a member',
    reach: 'at least 60 MB/s',
    judge: (look) => {
      const scenario = '600,000 keys of 256 bytes, from the start of the process until ready'
      const ours = look({ group: 'catch-up', scenario, figure: 'megabytesPerSecond' })
      return ours && { reached: `${ours.median.toFixed(0)} MB/s`, isMet: ours.median >= 60 }
    },
  },
  {
    what: 'PUT throughput, 1,000,000 keys against 10,000',
    reach: 'at least 80 %',
    judge: (look) => {
      const [many, few] = [look(put('1,000,000 keys')), look(put('10,000 keys'))]
      if (many === undefined || few === undefined) return undefined
      const share = many.median / few.median
      return { reached: `${(share * 100).toFixed(0)} %`, isMet: share >= 0.8 }
    },
  },
]

export function judge(measured: readonly Measured[]): readonly Verdict[] {
  const look = ({ group, scenario, figure }: Place, system = 'Trivet') =>
    find(measured, { group, scenario, system, figure })
  return targets.map(({ what, reach, judge: decide }) => {
    const judged = decide(look)
    return { what, reach, reached: judged?.reached, isMet: judged?.isMet }
  })
}

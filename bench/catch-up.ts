// Measures the latency that clients see while a node catches up through a snapshot.
//
// Run `npm run bench:catch-up`, or `npm run bench:catch-up -- --keys 500000 --bytes 256 --rate 2000 --seconds
// 20`. The script stops one of three nodes and writes the keys. It then measures a constant load before,
// during and after that node's catch-up. Compare latencies only within one run, because timings are noisy.

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { eventually } from '../src/testing/eventually.ts'
import { logOf, type ProcessCluster, startProcessCluster } from '../test/support/process-cluster.ts'
import type { LoadCommand, OpenJob, Report, Window } from './open-load.ts'

const { values: options } = parseArgs({
  options: {
    keys: { type: 'string', default: '500000' },
    bytes: { type: 'string', default: '256' },
    rate: { type: 'string', default: '2000' },
    /** How long the load is measured before the catch-up, and again after it. */
    seconds: { type: 'string', default: '20' },
  },
})
const keys = Number(options.keys)
const perSecond = Number(options.rate)
const seconds = Number(options.seconds)
const valueBytes = Number(options.bytes)

/** The leader keeps no log entries for a member that has been silent for a minute. */
const absenceMs = 65_000

function startLoad(job: OpenJob): ChildProcess {
  return fork(join(import.meta.dirname, 'open-load.ts'), [JSON.stringify(job)])
}

async function report<T extends Report['type']>(
  load: ChildProcess,
  type: T,
): Promise<Extract<Report, { type: T }>> {
  const [said] = (await Promise.race([
    once(load, 'message'),
    once(load, 'exit').then(() => Promise.reject(new Error('the load ended'))),
  ])) as [Report]
  if (said.type !== type) throw new Error(`the load said ${said.type} instead of ${type}`)
  return said as Extract<Report, { type: T }>
}

function cut(load: ChildProcess, word: LoadCommand = 'cut'): Promise<Window> {
  const window = report(load, 'window')
  load.send(word)
  return window
}

type Line = { readonly time: string | number; readonly msg: string; readonly [field: string]: unknown }

async function linesOf(cluster: ProcessCluster, id: string): Promise<readonly Line[]> {
  const lines = (await logOf(cluster, id)).split('\n').filter((line) => line.startsWith('{'))
  return lines.map((line) => JSON.parse(line) as Line)
}

/** Resident memory now and at its highest, in MiB. */
async function memory(pid: number): Promise<string> {
  const status = await readFile(`/proc/${pid}/status`, 'utf8').catch(() => '')
  const of = (name: string) => Math.round(Number(new RegExp(`${name}:\\s+(\\d+)`).exec(status)?.[1]) / 1024)
  return `${of('VmRSS')} MiB, at most ${of('VmHWM')} MiB`
}

async function run(cluster: ProcessCluster): Promise<void> {
  const leader = await cluster.leader()
  const away = cluster.ids.find((id) => id !== leader) ?? ''
  const common = { url: cluster.url(leader), token: cluster.token, valueBytes, connections: 256 }
  const say = (text: string) => console.log(text)

  // Measures the load with all three nodes up first, as a baseline for this machine.
  const rest = startLoad({ ...common, type: 'rate', perSecond, keys: 10_000 })
  await delay(5000)
  await cut(rest)
  await delay(seconds * 1000)
  const whole = await cut(rest, 'stop')
  say(`three nodes at rest: ${inWords(whole)}`)

  await cluster.stop(away)
  const left = performance.now()
  // Writes in two halves, because a fast machine could finish within the minute for which the leader keeps
  // the log for a silent member.
  for (const from of [0, keys / 2]) {
    const filler = startLoad({ ...common, type: 'fill', from, keys: keys / 2 })
    const { seconds: took, failed } = await report(filler, 'filled')
    filler.disconnect()
    say(
      `${keys / 2} keys of ${valueBytes} bytes were written in ${took.toFixed(0)} s (${(keys / 2 / took).toFixed(0)}/s, ` +
        `${failed} tried again) while ${away} was away`,
    )
    await delay(Math.max(0, absenceMs - (performance.now() - left)))
  }

  const load = startLoad({ ...common, type: 'rate', perSecond, keys: 10_000 })
  await delay(5000)
  await cut(load)
  await delay(seconds * 1000)
  const before = await cut(load)
  say(`before, with ${away} away: ${inWords(before)}`)
  const started = performance.now()
  cluster.start(away)
  await cluster.ready([away], 900)
  const during = await cut(load)
  const back = (performance.now() - started) / 1000
  say(`during the ${back.toFixed(1)} s until ${away} was ready: ${inWords(during)}`)
  await delay(seconds * 1000)
  const after = await cut(load, 'stop')
  say(`after: ${inWords(after)}`)

  const lines = (await linesOf(cluster, away)).filter(
    (line) => new Date(line.time).getTime() > Date.now() - 600_000,
  )
  const find = (text: string) => lines.findLast((line) => line.msg.includes(text))
  const begun = find('receiving a snapshot')
  const ended = find('installed a snapshot')
  const received = find('the snapshot is complete and synced')
  if (begun === undefined || ended === undefined || received === undefined) {
    throw new Error(`${away} did not come back through a snapshot`)
  }
  const took = (new Date(ended.time).getTime() - new Date(begun.time).getTime()) / 1000
  const megabytes = Number(received['bytes']) / 1e6
  say(
    `snapshot at entry ${received['index']}: ${megabytes.toFixed(0)} MB in ${took.toFixed(1)} s, ${(megabytes / took).toFixed(1)} MB/s`,
  )
  for (const id of cluster.ids) say(`memory of ${id}: ${await memory(cluster.process(id).pid)}`)
  const digests = await eventually('the digests of all members to agree', async () => {
    const { members } = await cluster.fetchClusterStatus(leader)
    const found = new Set(members.map(({ digest }) => JSON.stringify(digest)))
    return found.size === 1 && !found.has('undefined') ? [...found][0] : undefined
  })
  say(`digest of all: ${digests}`)
  const sizes = [before, during, after].map(({ p99 }) => (p99 / before.p99).toFixed(2))
  say(`p99 before : during : after = ${sizes.join(' : ')}`)
}

function inWords({ writes, seconds: lasted, failed, p50, p99, most, lateP99, waiting }: Window): string {
  return (
    `${(writes / lasted).toFixed(0)}/s, p50 ${p50.toFixed(1)} ms, p99 ${p99.toFixed(1)} ms, most ${most.toFixed(0)} ms, ` +
    `${failed} failed, ${waiting} waiting, the load itself late by ${lateP99.toFixed(1)} ms (p99)`
  )
}

await using cluster = await startProcessCluster({ seconds: 60, threads: 0 })
await run(cluster)

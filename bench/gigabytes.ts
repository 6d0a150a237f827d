// Measures what it costs to start, repair and add a node with gigabytes of data, and prints Markdown. It fails if
// a write is lost, the digests differ, or a member needs a second snapshot.
//
// `node bench/gigabytes.ts [--gib 1,10] [--etcd-gib 5] [--trivet CHECKOUT]`. `--etcd-gib 0` leaves etcd out. The
// temporary directory needs room for four times the largest size, and for six times that of etcd.

import { parseArgs } from 'node:util'
import type { Costs, StartAndJoin } from './gigabytes/costs.ts'
import { GiB } from './gigabytes/data.ts'
import { measureEtcd } from './gigabytes/etcd.ts'
import { Links } from './gigabytes/links.ts'
import { LargeCluster } from './gigabytes/trivet.ts'
import { load, machineFacts } from './machine.ts'
import { table } from './report/markdown.ts'
import type { Engine } from './systems/engine.ts'
import { installedEtcd } from './systems/etcd.ts'
import { startGrowing } from './systems/growing.ts'
import { thisTrivet, trivetAt } from './systems/trivet.ts'

const { values: options } = parseArgs({
  options: {
    gib: { type: 'string', default: '1,10' },
    'etcd-gib': { type: 'string', default: '5' },
    trivet: { type: 'string' },
  },
})
const sizes = options.gib.split(',').map(Number)
const etcdSize = Number(options['etcd-gib'])

const inGiB = (bytes: number) => `${(bytes / GiB).toFixed(2)} GiB`
const inSeconds = (seconds: number) => `${seconds.toFixed(1)} s`

function printCosts(title: string, costs: Readonly<Record<string, Costs>>): void {
  const rows = Object.entries(costs).map(
    ([what, { seconds, cpuSeconds, readBytes, readCalls, megabytes }]) => [
      what,
      inSeconds(seconds),
      inSeconds(cpuSeconds),
      inGiB(readBytes),
      readCalls.toLocaleString('en'),
      `${megabytes.toFixed(0)} MB`,
    ],
  )
  console.log(
    `\n${table([title, 'until ready', 'CPU', 'read', 'reads', 'peak memory'], rows, 1).join('\n')}\n`,
  )
  console.log(`After ${inSeconds(process.uptime())}, the machine's load is ${load().words}.`)
}

async function compareWith(etcd: Engine, ours: StartAndJoin): Promise<void> {
  const theirs = await measureEtcd(etcd, etcdSize)
  printCosts(`${etcdSize} GiB, etcd ${etcd.version.split(',')[0]}`, theirs)
  for (const what of ['clean start', 'start after a kill', 'new member'] as const)
    console.log(
      `${what}: Trivet takes ${(ours[what].seconds / theirs[what].seconds).toFixed(2)} times as long as etcd.`,
    )
}

async function measure(etcd: Engine | undefined): Promise<void> {
  const trivet = await (options.trivet === undefined ? thisTrivet() : trivetAt(options.trivet))
  const links = new Links()
  const spares = 2 * sizes.length + 1
  await using nodes = await startGrowing(trivet, {
    initialMembers: 1,
    spares,
    threads: 2,
    startRelay: links.startRelay,
  })
  const cluster = new LargeCluster(nodes, links)
  for (const size of new Set([...sizes, etcdSize].filter((one) => one > 0).sort((a, b) => a - b))) {
    const costs = await cluster.startAndJoin(size)
    printCosts(`${size} GiB`, costs)
    if (etcd !== undefined && size === etcdSize) await compareWith(etcd, costs)
    if (!sizes.includes(size)) continue
    const repaired = await cluster.repair()
    const joined = await cluster.joinWithCut()
    printCosts(`${size} GiB, with faults`, {
      'flipped bit': repaired,
      'new member, writer, cut link': joined,
    })
    console.log(
      `The writer wrote ${inGiB(joined.writtenBytes)}, and the link carried ${inGiB(joined.sentBytes)}.`,
    )
    console.log(
      `The voter has needed ${cluster.voterMegabytes.toFixed(0)} MB. No write is lost, and the digests agree.`,
    )
  }
}

const etcd = etcdSize > 0 ? await installedEtcd() : undefined
if (etcdSize > 0 && etcd === undefined)
  throw new Error('etcd is missing: install Go or etcd, or pass --etcd-gib 0.')
for (const [name, value] of machineFacts()) console.log(`- ${name}: ${value}`)
await measure(etcd)

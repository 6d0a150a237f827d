// Measures how many plain writes three nodes complete, and then offers them a multiple of that in an open loop,
// beside a client of another team. The figures are those of the calls that were due in the second half of a load.
//
//   node bench/flood.ts [--loads put,set,setMany] [--factors 0.5,2] [--seconds 12] [--capacity N] [--release DIR]
//   node bench/flood.ts --etcd --loads put

import assert from 'node:assert/strict'
import { connect, type Socket } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { spreadOf } from './statistics.ts'
import { Cluster } from './systems/cluster.ts'
import type { Exchange } from './systems/engine.ts'
import { installedEtcd } from './systems/etcd.ts'
import { exchange } from './systems/http.ts'
import { thisTrivet, trivetAt } from './systems/trivet.ts'

type Outcome = 'done' | 'refused' | 'unknown'
type Call = (n: number) => Promise<Outcome>
/** `callers` is the number of waiting callers with which the capacity is measured. */
type Load = { readonly call: Call; readonly callers: number }

const { values: flags } = parseArgs({
  options: {
    loads: { type: 'string', default: 'put,set,setMany' },
    factors: { type: 'string', default: '0.5,2' },
    seconds: { type: 'string', default: '12' },
    capacity: { type: 'string' },
    release: { type: 'string' },
    etcd: { type: 'boolean', default: false },
  },
})
const durationMs = 1000 * Number(flags.seconds)
const capacityRun = { warmUpMs: 9000, ms: 4000 }
const value = 'v'.repeat(100)
let callCount = 0

function outcomeOf(response: string): Outcome {
  if (response.startsWith('HTTP/1.1 20')) return 'done'
  const isRefused = flags.etcd
    ? response.includes('too many requests')
    : !response.includes('outcome-unknown')
  return isRefused ? 'refused' : 'unknown'
}

/** Sends over bare sockets, because with `node:http` this process is slower than the nodes. */
function sendTo({ urls }: Cluster, requestOf: (n: number) => Exchange): Call {
  const nodes = urls.map((url) => ({ url: new URL(url), idleSockets: [] as Socket[] }))
  return (n) =>
    new Promise((resolve) => {
      const { url, idleSockets } = nodes[n % nodes.length] ?? assert.fail('no node')
      while (idleSockets.at(-1)?.writable === false) idleSockets.pop()
      const socket =
        idleSockets.pop() ?? connect(Number(url.port), url.hostname).on('error', () => 'close follows')
      const onClose = () => resolve('unknown')
      // A node sends a small response in one piece.
      socket.once('close', onClose).once('data', (response) => {
        const text = String(response)
        if (!text.includes('Connection: close')) idleSockets.push(socket.off('close', onClose))
        resolve(outcomeOf(text))
      })
      const { method, path, headers, body = '' } = requestOf(n)
      const lines = Object.entries({ ...headers, host: url.host, 'content-length': body.length })
      socket.write(
        `${method} ${path} HTTP/1.1\r\n${lines.map((line) => line.join(': ')).join('\r\n')}\r\n\r\n${body}`,
      )
    })
}

async function loadOf(name: string, cluster: Cluster, stack: AsyncDisposableStack): Promise<Load> {
  const { layout, urls } = cluster
  if (name === 'put')
    return { callers: 256, call: sendTo(cluster, (n) => layout.put(`${n}`, Buffer.from(value))) }
  const target = layout.client(urls)
  if (target.type !== 'trivet' || (name !== 'set' && name !== 'setMany'))
    throw new Error(`--loads takes put, set and setMany, not "${name}".`)
  const sdk: typeof import('../src/sdk/index.ts') = await import(target.sdk)
  const stores = urls.map(() =>
    stack.use(sdk.connect({ endpoints: urls, token: target.token })).store('default'),
  )
  const call: Call = async (n) => {
    const store = stores[n % stores.length]
    try {
      if (name === 'set') await store?.set(`${n}`, value)
      else await store?.setMany(Array.from({ length: 1000 }, (_, key) => [`${n}/${key}`, value] as const))
      return 'done'
    } catch (error) {
      if (!(error instanceof sdk.TrivetError)) throw error
      return error.outcome === 'none' ? 'refused' : 'unknown'
    }
  }
  return { call, callers: name === 'set' ? 1500 : 9 }
}

async function bystanderOf(cluster: Cluster): Promise<Call> {
  const put = cluster.layout.put('bystander', Buffer.from(value))
  if (flags.etcd) return sendTo(cluster, () => put)
  const { body } = await exchange(cluster.url(await cluster.leader()), {
    method: 'POST',
    path: '/v1/tokens',
    headers: { ...put.headers, 'content-type': 'application/json' },
    body: Buffer.from(JSON.stringify({ name: 'bystander', stores: ['default'] })),
  })
  return sendTo(cluster, () => ({
    ...put,
    headers: { authorization: `Bearer ${JSON.parse(body).secret}` },
  }))
}

/** Returns the completed calls a second. */
async function capacityOf({ call, callers }: Load): Promise<number> {
  const countsFrom = performance.now() + capacityRun.warmUpMs
  const isOn = () => performance.now() < countsFrom + capacityRun.ms
  let done = 0
  const callInLoop = async () => {
    while (isOn())
      if ((await call(callCount++)) === 'done' && performance.now() > countsFrom && isOn()) done++
  }
  await Promise.all(Array.from({ length: callers }, callInLoop))
  return (1000 * done) / capacityRun.ms
}

/** Returns the latencies by outcome. A call that this process was too busy to start in time is left out. */
async function offer(perSecond: number, call: Call): Promise<Record<Outcome, number[]>> {
  const latencies: Record<Outcome, number[]> = { done: [], refused: [], unknown: [] }
  const begunAt = performance.now()
  const calls: Promise<unknown>[] = []
  for (let ms = 0; ms < durationMs; ms = performance.now() - begunAt) {
    while (calls.length < (perSecond * ms) / 1000) {
      const dueMs = (1000 * calls.length) / perSecond
      const record = (outcome: Outcome) => latencies[outcome].push(performance.now() - begunAt - dueMs)
      calls.push(call(callCount++).then(dueMs < durationMs / 2 ? undefined : record))
    }
    await delay(5)
  }
  await Promise.all(calls)
  return latencies
}

const engine = flags.etcd
  ? ((await installedEtcd()) ?? assert.fail('--etcd needs Go, or etcd on the PATH.'))
  : await (flags.release === undefined ? thisTrivet() : trivetAt(flags.release))
const percent = (share: number) => `${Math.round(100 * share)}%`
console.log(
  '| load | capacity | offered | done ÷ capacity | refused | unknown | median, ms | bystander: failed |',
)
console.log(`|${' --- |'.repeat(8)}`)
for (const name of flags.loads.split(',')) {
  await using cluster = await Cluster.start(engine, 3, { threads: 2 })
  await using stack = new AsyncDisposableStack()
  const bystander = await bystanderOf(cluster)
  const load = await loadOf(name, cluster, stack)
  const measuredCapacity = await capacityOf(load)
  const capacity = Number(flags.capacity ?? measuredCapacity)
  const possibleCalls = (capacity * durationMs) / 2000
  for (const factor of flags.factors.split(',').map(Number)) {
    const [{ done, refused, unknown }, others] = await Promise.all([
      offer(factor * capacity, load.call),
      offer(10, bystander),
    ])
    const calls = done.length + refused.length + unknown.length
    const cells = [
      name,
      measuredCapacity.toFixed(0),
      percent(calls / possibleCalls),
      percent(done.length / possibleCalls),
      percent(refused.length / calls),
      percent(unknown.length / calls),
      done.length === 0 ? '' : spreadOf(done).median.toFixed(0),
      `${others.refused.length + others.unknown.length} of ${Object.values(others).flat().length}`,
    ]
    console.log(`| ${cells.join(' | ')} |`)
  }
}

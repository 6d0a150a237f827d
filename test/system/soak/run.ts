// One soak test: starts the cluster, runs the load and the disruptions, takes samples, and checks the nodes
// at the end.

import assert from 'node:assert/strict'
import { copyFileSync, existsSync, mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { allocatorSettings } from '../../../src/cli/server/allocator.ts'
import { connect } from '../../../src/sdk/index.ts'
import { findLeaks, resourcesOf } from '../../../src/testing/chaos/checks/leaks.ts'
import {
  describeReplicaDifferences,
  fetchAllReplicaContents,
} from '../../../src/testing/chaos/checks/replicas.ts'
import { MemoryAndRepairMonitor } from '../../../src/testing/chaos/checks/vitals.ts'
import { signalWithTimeout, sleepUnlessAborted } from '../../../src/testing/chaos/clients/client-loops.ts'
import { storeName } from '../../../src/testing/chaos/clients/keys.ts'
import { host } from '../../../src/testing/chaos/cluster/local-nodes.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { ageingFlag } from '../../support/ageing.ts'
import { keysPath, TestIssuer } from '../../support/jwt-issuer.ts'
import { freePorts } from '../../support/ports.ts'
import { createProcessCluster, type ProcessCluster } from '../../support/process-cluster.ts'
import { delayLinks, disruptions } from './disruptions.ts'
import { LatencyProbe } from './latency.ts'
import { historyMiB, type RunRecord, survivor } from './measures.ts'
import { despiteOutages, isMachineOverloaded, isOutage, maxDisruptionSeconds } from './outages.ts'
import { MiB } from './resources.ts'
import { Sampler } from './sampler.ts'
import { callTimeout, loginRule, plainStore, Workload } from './workload.ts'

export type SoakOptions = {
  readonly minutes: number
  readonly load: number
  readonly seed: number
  /** The directory that receives the logs of the nodes. */
  readonly out: string
  /** Aborting this signal ends the load early. The final checks still run. */
  readonly signal: AbortSignal
  readonly onRecord: (record: RunRecord) => void
}

const sampleMs = 10_000

/**
 * Runs the soak test, and resolves with the number of rounds that each client has passed. Failed checks go to
 * `onRecord`.
 */
export async function soak(options: SoakOptions): Promise<ReadonlyMap<string, number>> {
  const { minutes, load, seed, onRecord } = options
  let start = performance.now()
  const now = (): number => performance.now() - start
  const note = (type: 'event' | 'outage' | 'failure', text: string): void =>
    onRecord({ type, seconds: now() / 1000, text })
  const onFailure = (client: string, error: unknown): void =>
    note('failure', `${client}: ${(typeof error === 'string' ? error : inspect(error)).slice(0, 2000)}`)
  const onError = (client: string, error: unknown): void => {
    if (isOutage(error) && isMachineOverloaded())
      note('outage', `${client}, on an overloaded machine: ${error}`)
    else onFailure(client, error)
  }
  const check = (name: string, run: () => Promise<void>): Promise<void> =>
    run().catch((error: unknown) => onFailure(name, error))

  using issuer = await TestIssuer.start()
  const { cluster, probeDirectory, issuerUrl } = await createCluster(issuer, options)
  await using _ = cluster
  using _logs = { [Symbol.dispose]: () => keepLogs(cluster, options.out) }
  const memoryAndRepairMonitor = new MemoryAndRepairMonitor(cluster, now)
  cluster.beforeProcessEnd = () => memoryAndRepairMonitor.sample()
  cluster.onCrash = ({ node, exitDescription: how, output }) =>
    onFailure(node, `${how}\n${output.slice(-1800)}`)
  for (const node of cluster.ids) cluster.start(node)
  await cluster.ready(cluster.ids, maxDisruptionSeconds)
  const fresh = await resourcesOf(cluster, survivor)
  await using admin = connect({
    endpoints: [cluster.url(survivor)],
    token: cluster.token,
    timeout: callTimeout,
  })
  const signJwt = (sub: string): Promise<string> => issuer.sign({ iss: issuerUrl, sub })
  await using workload = await Workload.prepare({ cluster, admin, load, seed, now, signJwt, onError })

  const latency = new LatencyProbe(admin.store('default'), join(cluster.directory, 'reference'))
  const sampler = new Sampler({ cluster, admin, latency, probeDirectory })
  let hasLed = false
  const sample = async (): Promise<void> => {
    for (const [node, values] of await sampler.sample()) {
      hasLed ||= values.leads === 1
      onRecord({ type: 'sample', seconds: now() / 1000, node, values })
    }
  }
  start = performance.now()
  const broken = new AbortController()
  const ending = signalWithTimeout(minutes * 60_000, AbortSignal.any([options.signal, broken.signal]))
  workload.add('latency', 1200, () => latency.round())
  workload.start()
  const keepSampling = async (): Promise<void> => {
    while (!ending.aborted) {
      await sample().catch((error: unknown) => onError('sampler', error))
      await sleepUnlessAborted(sampleMs, ending)
    }
    await sample().catch((error: unknown) => onError('sampler', error))
  }
  const keepDisrupting = (): Promise<void> =>
    disrupt(cluster, { ...options, signal: ending, sampler }, (text) => note('event', text)).finally(() =>
      broken.abort(),
    )
  await Promise.all([keepSampling(), check('disruption', keepDisrupting)])
  await workload.stop()

  for (const node of cluster.ids) await check(`the keys of ${node}`, () => workload.checkNode(node))
  await workload[Symbol.asyncDispose]()
  await check('the end', async () => {
    const replicas = await despiteOutages('the replicas', () => fetchAllReplicaContents(cluster, 30))
    for (const text of describeReplicaDifferences(replicas)) onFailure('replicas', text)
    const leaks = await despiteOutages('the metrics', () => findLeaks(cluster, fresh, 60))
    for (const text of leaks) onFailure('without clients', text)
    memoryAndRepairMonitor.sample()
    for (const { node, what, why } of memoryAndRepairMonitor.repairs)
      onFailure(node, `repaired its ${what}: ${why}`)
    assert(hasLed, `${survivor} was never seen as the leader`)
  })
  for (const [client, rounds] of workload.rounds) if (rounds === 0) onFailure(client, 'passed no round')
  return workload.rounds
}

async function createCluster(
  issuer: TestIssuer,
  { seed }: SoakOptions,
): Promise<{
  readonly cluster: ProcessCluster
  readonly probeDirectory: string
  readonly issuerUrl: string
}> {
  const issuerPort = await freePorts(1)
  const issuerUrl = `http://${host}:${issuerPort}`
  issuer.discovery = { issuer: issuerUrl, jwks_uri: issuerUrl + keysPath }
  const withHistory = { history: '24h', historyBytes: historyMiB * MiB }
  const grant = { store: storeName, prefix: 'users/{sub}/' }
  const settings = {
    // On a busy machine, a forced garbage collection can pause the leader for longer than the default
    // election timeout of one second.
    raft: { election: '3s' },
    stores: { default: withHistory, [storeName]: withHistory, [plainStore]: {} },
    logins: [{ name: loginRule, issuer: issuerUrl, audience: 'trivet', stores: [grant], ttl: '2m' }],
  }
  // `trivet start` normally sets these variables itself, but not when it has an IPC channel to its parent.
  Object.assign(process.env, allocatorSettings)
  const cluster = await createProcessCluster({ threads: 2, faults: { seed }, settings })
  // Cleans up synchronously, for a run that exits without waiting for anything.
  process.once('exit', () => {
    cluster.killNow()
    if (!cluster.keepsFiles) rmSync(cluster.directory, { recursive: true, force: true, maxRetries: 5 })
  })
  // A node begins each connection with its id for the proxy, so it must reach the JWT issuer through a proxy
  // too.
  await cluster.mesh.add({ id: 'issuer', proxyPort: issuerPort, nodePort: Number(new URL(issuer.url).port) })
  delayLinks(cluster)
  // The probe is copied into its own directory, because it writes its reports next to itself.
  const probeDirectory = join(cluster.directory, 'heap')
  const probe = join(probeDirectory, 'heap-probe.mjs')
  mkdirSync(probeDirectory)
  copyFileSync(join(import.meta.dirname, 'heap-probe.mjs'), probe)
  // Only the survivor is checked for growth, so the other nodes run without the forced garbage collections.
  // It also ages by about two days a minute, so that its MANIFEST must cross its limit within the run.
  cluster.nodeFlags = ['--expose-gc', '--import', probe, ageingFlag({ stepBytes: MiB, everyMs: 9000 })]
  cluster.start(survivor)
  cluster.nodeFlags = []
  cluster.membershipChangeTimeoutSeconds = maxDisruptionSeconds
  return { cluster, probeDirectory, issuerUrl }
}

/** Causes one disruption per minute. A short run has them more often, so that it covers the whole cycle. */
async function disrupt(
  cluster: ProcessCluster,
  { minutes, seed, signal, sampler }: SoakOptions & { readonly sampler: Sampler },
  onDone: (text: string) => void,
): Promise<void> {
  const random = new Random(seed)
  const pauseMs = Math.min(60_000, (minutes * 60_000) / (2 * disruptions.length))
  for (;;) {
    for (const disruption of disruptions) {
      await sleepUnlessAborted(pauseMs, signal)
      if (signal.aborted) return
      const text = await sampler.withoutCounting(() => disruption(cluster, random))
      await cluster.waitUntilAllServe(maxDisruptionSeconds)
      onDone(text)
    }
  }
}

function keepLogs(cluster: ProcessCluster, out: string): void {
  for (const node of cluster.ids) {
    const log = join(cluster.node(node).data, 'node.log')
    if (existsSync(log)) copyFileSync(log, join(out, `${node}.log`))
  }
}

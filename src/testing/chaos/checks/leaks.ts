// Finds the resources that a node has leaked after all clients have disconnected: checkpoints, file
// descriptors and reserved memory.

import { globSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { setTimeout as delay } from 'node:timers/promises'
import { hasProcfs } from '../cluster/local-nodes.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'
import { descriptorsOf } from '../faults/corruption.ts'

export type NodeResources = {
  /** The directories of the node's checkpoints. */
  readonly checkpointDirectories: readonly string[]
  /** The target of each file descriptor. Listening and established TCP sockets are omitted. */
  readonly descriptorTargets: readonly string[]
  /** The body of the node's `/metrics` response. */
  readonly metricsText: string
}

/** This many extra descriptors are not a leak, because Node.js opens a few only when it first needs them. */
const allowedExtraDescriptors = 4
/** The number of descriptors that the event loop of one worker thread uses. */
const descriptorsPerWorker = 5

export async function resourcesOf(cluster: ProcessCluster, node: string): Promise<NodeResources> {
  const response = await cluster.fetch(node, '/metrics', { ms: 10_000 })
  const metricsText = await response.text()
  const pid = cluster.pid(node)
  if (!response.ok || pid === undefined)
    throw new Error(`${node} shows no metrics: ${metricsText.slice(0, 300)}`)
  const checkpointDirectories = globSync('state-*/frozen/*', { cwd: cluster.node(node).data })
  if (!hasProcfs) return { checkpointDirectories, descriptorTargets: [], metricsText }
  // Omit the descriptors of live sockets, which are not leaks. List the live sockets both before and after
  // the descriptors, so that a connection that opens or closes in between is omitted too.
  const socketsBefore = await liveSocketsOf(pid)
  const allDescriptors = await descriptorsOf(pid)
  const liveSockets = new Set([...socketsBefore, ...(await liveSocketsOf(pid))])
  return {
    checkpointDirectories,
    descriptorTargets: allDescriptors.filter((target) => !liveSockets.has(target)),
    metricsText,
  }
}

async function liveSocketsOf(pid: number): Promise<readonly string[]> {
  const establishedState = '01'
  const listeningState = '0A'
  return (await readFile(`/proc/${pid}/net/tcp`, 'utf8')).split('\n').flatMap((line) => {
    const { 3: state, 9: inode } = line.trim().split(/\s+/)
    return state === establishedState || state === listeningState ? [`socket:[${inode}]`] : []
  })
}

/**
 * Describes each resource that an idle node should have released. `initialResources` has a node's resources
 * from before the first client connected.
 */
export function leaksIn(
  { checkpointDirectories, descriptorTargets, metricsText }: NodeResources,
  initialResources: NodeResources,
): readonly string[] {
  const leaks: string[] = []
  const checkpointsInUse = metricOf(metricsText, 'trivet_frozen_states')
  // After a node has sent a snapshot to another node, it keeps the snapshot's checkpoint for ten minutes
  // (`safety.md`, rule 26). That checkpoint is not a leak. It has a directory, but the metric does not count
  // it, so only the metric is checked on such a node.
  const hasSentSnapshot = metricOf(metricsText, 'trivet_snapshot_sent_bytes_total') > 0
  const checkpointCount = Math.max(checkpointsInUse, hasSentSnapshot ? 0 : checkpointDirectories.length)
  if (checkpointCount > 0)
    leaks.push(`${checkpointCount} checkpoints: ${formatExamples(checkpointDirectories)}`)
  const openFilePaths = descriptorTargets.filter((target) => descriptorKindOf(target) === 'files')
  const deletedFiles = openFilePaths.filter((path) => path.endsWith(' (deleted)'))
  if (deletedFiles.length > 0)
    leaks.push(`${deletedFiles.length} descriptors of deleted files: ${formatExamples(deletedFiles)}`)
  for (const [path, { length }] of Map.groupBy(openFilePaths, (file) => file)) {
    // A file may be open twice: once for reading and once for writing.
    if (length > 2) leaks.push(`${length} descriptors of ${path}`)
  }
  for (const [kind, allowedCount] of [
    ['sockets', 0],
    [
      'other descriptors',
      allowedExtraDescriptors +
        descriptorsPerWorker * estimateScriptWorkers(descriptorTargets, initialResources.descriptorTargets),
    ],
  ] as const) {
    const countOfKind = (targets: readonly string[]) =>
      targets.filter((target) => descriptorKindOf(target) === kind).length
    const extraCount = countOfKind(descriptorTargets) - countOfKind(initialResources.descriptorTargets)
    if (extraCount > allowedCount) leaks.push(`${extraCount} more unused ${kind} than at the start`)
  }
  for (const [, queue, unit, size] of metricsText.matchAll(
    /^trivet_queue_size\{queue="(.*?)",unit="(.*?)".*\} (\S+)$/gm,
  )) {
    // Skip the queues that count connections, because the chaos run itself is still connected. A leaked
    // connection is still found above, as an unused socket.
    if (queue?.endsWith('connections') === true) continue
    if (Number(size) !== 0) leaks.push(`${size} ${unit} of the budget "${queue}"`)
  }
  return leaks
}

/**
 * Returns the leaks of all nodes. Polls each node for up to `seconds` until it has none, because releasing
 * resources takes a moment.
 */
export async function findLeaks(
  cluster: ProcessCluster,
  initialResources: NodeResources,
  seconds: number,
): Promise<readonly string[]> {
  const deadline = performance.now() + seconds * 1000
  const leaksByNode = cluster.ids.map(async (node) => {
    for (;;) {
      const leaks = leaksIn(await resourcesOf(cluster, node), initialResources)
      if (leaks.length === 0 || performance.now() > deadline)
        return leaks.map((leak) => `${node} holds ${leak}`)
      await delay(250)
    }
  })
  return (await Promise.all(leaksByNode)).flat()
}

/**
 * Estimates how many worker threads for Lua scripts a node has started, from the number of its event loops.
 * These threads stay for minutes after their last script, so their descriptors are not leaks. The estimate is
 * capped, because each of the node's original threads starts at most two workers.
 */
function estimateScriptWorkers(
  descriptorTargets: readonly string[],
  initialDescriptors: readonly string[],
): number {
  const countEventLoops = (targets: readonly string[]) =>
    targets.filter((target) => target.includes('[eventpoll]')).length
  return Math.min(
    Math.max(0, countEventLoops(descriptorTargets) - countEventLoops(initialDescriptors)),
    2 * countEventLoops(initialDescriptors),
  )
}

function metricOf(metricsText: string, name: string): number {
  const value = new RegExp(`^${name} (\\S+)$`, 'm').exec(metricsText)?.[1]
  if (value === undefined) throw new Error(`The metric ${name} is missing`)
  return Number(value)
}

function descriptorKindOf(target: string): 'files' | 'sockets' | 'other descriptors' {
  if (target.startsWith('socket:')) return 'sockets'
  return /^\/(?!dev\/|proc\/)/.test(target) ? 'files' : 'other descriptors'
}

function formatExamples(items: readonly string[]): string {
  return items.slice(0, 3).join(', ') + (items.length > 3 ? ', …' : '')
}

// The steps that the scenarios in this folder share. They act as operators, clients and disks do, and check
// only what users can see.

import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { expect } from 'vitest'
import { inspectStoppedNode, recover } from '../../../src/node/storage/recovery.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { SimulatedCluster, type SimulatedClusterOptions } from '../../support/simulated-cluster.ts'

/** A time in milliseconds that is enough for several elections, and for a node to find all others. */
export const settleMs = 15_000

/** Starts a simulated cluster with a long heartbeat interval, because the scenarios last minutes. */
export function startScheduleCluster(
  options: Partial<SimulatedClusterOptions> = {},
): Promise<SimulatedCluster> {
  return SimulatedCluster.start({
    seed: 1,
    bootstrapRecord: { heartbeatMs: 200, electionMs: 1000 },
    ...options,
  })
}

export function soon() {
  return { deadline: performance.now() + 10_000 }
}

export async function startNodes(cluster: SimulatedCluster, ...ids: readonly string[]): Promise<void> {
  for (const id of ids) await cluster.start(id)
}

/** Resolves with undefined if the node refuses the call or does not decide it in time. */
export async function unlessRefused<T>(call: Promise<T>): Promise<T | undefined> {
  try {
    return await call
  } catch (error) {
    if (error instanceof TrivetError) return undefined
    throw error
  }
}

/** Writes a key through the node `id`, and retries until the write is acknowledged. */
export async function write(cluster: SimulatedCluster, id: string, key: string, value = 'v'): Promise<void> {
  await eventually(`a write through ${id}`, () => unlessRefused(cluster.set(id, key, value)), 60, 100)
}

/**
 * Repeats a linearizable read until the node answers it. Resolves with undefined if the node has not answered
 * after `ms` milliseconds.
 */
export async function readWithRetries(cluster: SimulatedCluster, id: string, key: string, ms = 60_000) {
  for (const end = performance.now() + ms; performance.now() < end; await delay(250)) {
    if (cluster.failure(id) !== undefined) return undefined
    const answer = await unlessRefused(cluster.get(id, key).then((value) => ({ value })))
    if (answer !== undefined) return answer
  }
  return undefined
}

/** Returns the value in the node's own state, as a stale read would. */
export async function valueAt(
  cluster: SimulatedCluster,
  id: string,
  key: string,
): Promise<string | undefined> {
  const contents = await unlessRefused(cluster.contentsOf(id))
  const item = contents?.items.find((one) => Buffer.from(one.key).toString() === key)
  return item && Buffer.from(item.value).toString()
}

export async function untilVoter(cluster: SimulatedCluster, id: string, seenBy = id): Promise<void> {
  await cluster.ready([seenBy])
  const votes = () =>
    cluster
      .node(seenBy)
      .cluster()
      .members.some((one) => one.id === id && one.voter)
  await eventually(`${seenBy} to show ${id} as a voter`, votes, 60)
}

export async function makeLeader(cluster: SimulatedCluster, id: string): Promise<void> {
  const leads = async () => {
    const leader = await cluster.leader()
    if (leader !== id) await unlessRefused(cluster.node(leader).transferLeadership(id, soon()))
    return leader === id
  }
  await eventually(`${id} to lead`, leads, 60, 250)
}

/** Creates a machine, and adds it as a member through n1 without starting it. */
export async function add(cluster: SimulatedCluster, id: string): Promise<void> {
  await cluster.build(id)
  await cluster.node('n1').addMember(cluster.address(id), soon())
}

export async function addVoter(cluster: SimulatedCluster, id: string): Promise<void> {
  await add(cluster, id)
  await cluster.start(id)
  await untilVoter(cluster, id)
}

/** Stops these nodes, and gives them empty disks. They keep their keys. */
export async function empty(cluster: SimulatedCluster, ...ids: readonly string[]): Promise<void> {
  await cluster.crash(...ids)
  for (const id of ids) await cluster.build(id)
}

/**
 * Bootstraps n1 to n3 anew, until n2 has the bootstrap record and the write of n3 hangs. The returned
 * function lets that write finish.
 */
export async function hangBootstrap(cluster: SimulatedCluster): Promise<() => void> {
  await empty(cluster, ...cluster.ids)
  const finishWrite = cluster.disk('n3').hang('write', { path: '/data/log' })
  await startNodes(cluster, 'n2', 'n3', 'n1')
  await eventually('n3 to get the bootstrap record', () => cluster.disk('n3').hasDirectory('/data/log'))
  return finishWrite
}

/**
 * Copies a node's data directory, whether the node is running or not. The returned function stops the node
 * and restores the copy.
 */
export async function copy(cluster: SimulatedCluster, id: string): Promise<() => Promise<void>> {
  const taken = await cluster.machine(id).copy()
  return async () => {
    await cluster.crash(id)
    await cluster.machine(id).putBack(taken)
  }
}

/** Like `copy`, but stops the node for the copy and starts it again. */
export async function copyAtRestart(cluster: SimulatedCluster, id: string): Promise<() => Promise<void>> {
  await cluster.crash(id)
  const putBack = await copy(cluster, id)
  await cluster.start(id)
  return putBack
}

export async function recoverFrom(cluster: SimulatedCluster, id: string): Promise<void> {
  await recover(cluster.dataDirectory(id), await inspectStoppedNode(cluster.dataDirectory(id)))
}

/**
 * Flips a bit in the node's log that a later write proves to have been durable, so that the corruption cannot
 * pass for a torn write.
 */
export function corruptLog(cluster: SimulatedCluster, id: string): void {
  const disk = cluster.disk(id)
  const path = disk
    .filesBelow('/data/log')
    .findLast((file) => file.endsWith('.wal') && disk.lastDurable(file) > 0)
  assert(path !== undefined, `${id} has a log`)
  disk.flip(path, (disk.lastDurable(path) - 5) * 8)
}

/** Corrupts the node's log, and waits until the node has repaired itself and votes again. */
export async function repair(cluster: SimulatedCluster, id: string): Promise<void> {
  for (let round = 0; round < 3; round++) await write(cluster, id, 'filler')
  await delay(1000)
  await cluster.crash(id)
  corruptLog(cluster, id)
  await cluster.start(id)
  await untilVoter(cluster, id)
  expect(cluster.node(id).metrics().repairs.log).toBe(1)
  await write(cluster, id, 'filler')
  // Forget the repair, because a second repair within an hour would stop the node.
  cluster.machine(id).forgetRepairs()
}

/** Deletes the directories of a stopped node whose names match. */
export async function remove(cluster: SimulatedCluster, id: string, names: RegExp): Promise<void> {
  const disk = cluster.disk(id)
  for (const name of await disk.list('/data'))
    if (names.test(name)) await disk.removeDirectory(`/data/${name}`)
  await disk.syncDirectory('/data')
}

/**
 * Checks that the acknowledged key `paid` survives. Only the stopped nodes `survivors` have it. Until they
 * are back, the node `id` must not report it as missing.
 */
export async function expectWriteSurvives(
  cluster: SimulatedCluster,
  id: string,
  survivors: readonly string[],
): Promise<void> {
  const early = await readWithRetries(cluster, id, 'paid', settleMs)
  expect(early, 'no answer, or one with the write').toBeOneOf([undefined, { value: 'v' }])
  await startNodes(cluster, ...survivors)
  expect(await readWithRetries(cluster, id, 'paid')).toEqual({ value: 'v' })
}

/**
 * Writes the key `paid` to n1 and n3 only, and stops them. After `injectFault` has damaged its disk, n3
 * starts together with n2 alone. The key must survive, and n3 must vote again.
 */
export async function expectWriteSurvivesFault(
  cluster: SimulatedCluster,
  injectFault: () => Promise<void>,
): Promise<void> {
  await delay(2000)
  await cluster.crash('n2')
  await write(cluster, 'n1', 'paid')
  await cluster.crash('n1', 'n3')
  await injectFault()
  await startNodes(cluster, 'n2', 'n3')
  await expectWriteSurvives(cluster, 'n2', ['n1'])
  await untilVoter(cluster, 'n3')
  expect(await readWithRetries(cluster, 'n3', 'paid')).toEqual({ value: 'v' })
}

/** Returns the entry of the member `id` in each configuration in the log of n1. */
export function memberHistoryOf(cluster: SimulatedCluster, id: string) {
  const configurations = cluster.node('n1').internals?.replica.raft.log.configurations ?? []
  return configurations.flatMap(({ configuration }) => configuration.members.filter((one) => one.id === id))
}

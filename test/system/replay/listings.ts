// Lists stores whenever apply or a batch yields, and checks each page against the changes up to the revision
// that the page reports.

import assert from 'node:assert/strict'
import type { Entry } from '../../../src/raft/types.ts'
import type { ChangeEvent } from '../../../src/store/model/change.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import type { Item, ItemOrMetadata } from '../../../src/store/model/items.ts'
import type { Namespace } from '../../../src/store/model/namespaces.ts'
import type { KeyRange } from '../../../src/store/model/reads.ts'
import { StateMachine } from '../../../src/store/state-machine.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { memory } from '../../support/state-fixtures.ts'
import { encodeLog, type LogPlan, LogWriter } from './log.ts'
import { type Cluster, Member } from './member.ts'
import { drawCluster } from './replay.ts'
import { textOf } from './view.ts'

type Version = Pick<ItemOrMetadata, 'revision' | 'expires' | 'value'>

/**
 * The state after one entry. `stores` has the keys of each store by its number, as a stream reads them from
 * LevelDB.
 */
type Observation = {
  readonly revision: number
  readonly time: number
  readonly stores: ReadonlyMap<number, ReadonlyMap<string, Version>>
  readonly events: readonly ChangeEvent[]
  /** Whether the entry has a touch, which changes a TTL without an event. */
  readonly hasTouch: boolean
}

const size = { limit: 1000, maxBytes: 2 ** 24 }
const nameOf = (key: Uint8Array) => Buffer.from(key).toString('latin1')

/**
 * Runs concurrent listings while a generated log is applied. Rejects at the first wrong page. Resolves with
 * the number of pages whose revision lies within an entry.
 */
export async function listThroughout(seed: number): Promise<number> {
  const random = new Random(Math.imul(seed, 0x9e3779b1))
  const hasScenarios = seed % 4 !== 0
  const cluster = drawCluster(random, commandVersion, hasScenarios)
  const understood = () => commandVersion
  const plan: LogPlan = { cluster, hasScenarios, hasModel: false, understood, adapt: (command) => command }
  await using writer = await LogWriter.open(plan, random)
  const log = encodeLog((await writer.write()).entries, understood)
  const observations = await observationsOf(cluster, log)
  const member = new Member(cluster, random, { happened: [] })
  await member.open()
  const { state } = member
  let isApplying = true
  let within = 0
  const apply = async () => {
    while (state.lastApplied < log.length) {
      await state.apply(log.slice(state.lastApplied, state.lastApplied + random.pick([1, 2, 5])))
      if (random.happens(0.2)) void state.flush()
      await member.wait(1)
    }
    isApplying = false
  }
  const list = async () => {
    for (; isApplying; await member.wait(1)) if (await checkPage(state, observations, random)) within += 1
  }
  await Promise.all([apply(), list(), list(), list()])
  await state.flush()
  await state.verifyRows()
  assert.equal(state.digest.digest, writer.state.digest.digest)
  await member.close()
  return within
}

function namespacesOf({ catalog }: StateMachine): Namespace[] {
  return [
    ...catalog.stores().map(({ name }) => name),
    ...catalog.apps().map(({ id }) => ({ app: id, prefix: new Uint8Array() })),
  ]
}

/** Applies the log, and returns the observation after each entry, by log index from 0 on. */
async function observationsOf(cluster: Cluster, log: readonly Entry[]): Promise<readonly Observation[]> {
  const state = await StateMachine.open({ ...cluster, level: await memory(), onFailure: () => undefined })
  const events: ChangeEvent[] = []
  state.follow({ onChanges: (some) => events.push(...some) })
  const observations: Observation[] = []
  for (const entries of [[], ...log.map((entry) => [entry])]) {
    const hasTouch = textOf(await state.apply(entries)).includes('touched')
    const stores = new Map<number, Map<string, Version>>()
    for (const store of namespacesOf(state)) {
      const read = await state.reads.openRead([{ store }], size)
      const items = (await Array.fromAsync(read.pages())).flat()
      await read.close()
      const number = state.catalog.store(store)?.number ?? 0
      stores.set(number, new Map(items.map((item) => [nameOf(item.key), item])))
    }
    observations.push({
      revision: state.revision,
      time: state.time,
      stores,
      events: events.splice(0),
      hasTouch,
    })
  }
  await state.close()
  return observations
}

/** Reads a stream in small pages, between which apply goes on. */
async function readStream(
  state: StateMachine,
  range: KeyRange,
): Promise<{ revision: number; items: Item[] }> {
  const read = await state.reads.openRead([range], { ...size, limit: 3 })
  const pages = await Array.fromAsync(read.pages()).finally(() => read.close())
  return { revision: read.revision, items: pages.flat() }
}

/** Checks one listing of a random store. Returns whether the page's revision lies within an entry. */
async function checkPage(
  state: StateMachine,
  observations: readonly Observation[],
  random: Random,
): Promise<boolean> {
  const store = random.pick(namespacesOf(state))
  const number = state.catalog.store(store)?.number
  const from = state.lastApplied
  const startRevision = state.revision
  const reverse = random.happens(0.5)
  const listing = random.happens(0.5)
    ? readStream(state, { store, reverse })
    : state.reads.list({ store, ...size, reverse })
  const page = await listing.catch((error: Error) => {
    if (state.catalog.store(store)?.number === number) throw error
  })
  if (page === undefined || number === undefined) return false
  const { revision } = page
  assert(revision >= startRevision, `a listing that began at revision ${startRevision} names ${revision}`)
  const index = observations.findIndex((observation, at) => at >= from && observation.revision >= revision)
  const base = observations[Math.max(from, index - 1)]?.stores.get(number)
  // A restored store cannot be checked, because a restore adds its keys without events.
  if (base === undefined && observations[index]?.stores.get(number)?.size) return false
  const expected = new Map(base)
  for (const { store, key, record, revision: at } of index > from
    ? (observations[index]?.events ?? [])
    : []) {
    if (store !== number || at > revision) continue
    if (record === undefined) expected.delete(nameOf(key))
    else expected.set(nameOf(key), { ...record, revision: at })
  }
  // A key may also be missing because it expired between two revisions.
  const possible = observations.slice(index, state.lastApplied + 2)
  const found = new Map(page.items.map((item) => [nameOf(item.key), item]))
  for (const [name, { revision, expires = Number.POSITIVE_INFINITY }] of expected) {
    const mayHaveExpired = ({ time, hasTouch, stores }: Observation) =>
      (hasTouch || expires <= time) && stores.get(number)?.get(name)?.revision !== revision
    const isShortened = observations.slice(from + 1, state.lastApplied + 2).some(({ hasTouch }) => hasTouch)
    if (!found.has(name) && possible.some((one) => mayHaveExpired({ ...one, hasTouch: isShortened })))
      expected.delete(name)
  }
  const names = [...expected.keys()].sort()
  const lineOf = (name: string, version?: Version) => textOf([name, version?.revision, version?.value])
  assert.deepEqual(
    page.items.map((item) => lineOf(nameOf(item.key), item)),
    (reverse ? names.toReversed() : names).map((name) => lineOf(name, expected.get(name))),
  )
  return observations[index]?.revision !== revision
}

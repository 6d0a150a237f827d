// Checks mirrors under random faults against the history of the store. `TRIVET_SEEDS=200` tries more seeds,
// from `TRIVET_SEED` on.

import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { type Entry, type Mirror, type Store, TrivetError } from '../../../src/sdk/index.ts'
import { type Cluster, simulate } from '../../../src/testing/index.ts'

const firstSeed = Number(process.env['TRIVET_SEED'] ?? 1)
const seeds = Array.from({ length: Number(process.env['TRIVET_SEEDS'] ?? 4) }, (_, at) => firstSeed + at)
const prefix = 'flags/'
const runMs = 25_000

type State = Record<string, string>

/** A mirror's contents at one time. `time` is a value of `performance.now()`. */
type Sample = {
  readonly time: number
  readonly revision: number
  readonly age: number
  readonly state: State
}

type Ack = { readonly time: number; readonly revision: number }

it.for(seeds)(
  'under random faults, a mirror shows only states that the store really had, and never understates its staleness: seed %i',
  async (seed) => {
    await simulate({ seed, faults: true, stores: [{ name: 'app', history: '1h' }] }, async (cluster) => {
      const admin = cluster.client('admin', { timeout: '2m' })
      let secret = cluster.token
      const until = performance.now() + runMs
      const acks: Ack[] = []
      const running = Promise.all([
        write(cluster, 'a', until, acks),
        write(cluster, 'b', until, acks),
        // Secrets expire while they are in use, and sometimes before the next secret exists.
        repeat(until, 6000, async (round) => {
          ;({ secret } = await cluster
            .client('admin')
            .mintToken({ name: `t${round}`, stores: ['app'], ttl: '10s' }))
        }),
      ])
      const clients = [cluster.client('m1', { timeout: '3s' }), cluster.client('m2', { token: () => secret })]
      // The mirrors of one client share a stream.
      const observing = Promise.all([...clients, ...clients].map((client) => observe(client.store('app'))))
      await running
      cluster.heal()
      secret = cluster.token
      await cluster.ready()
      const store = admin.store('app')
      const { revision } = await store.set('other/end', '')
      const observers = await observing
      for (const { mirror } of observers) await mirror.waitFor(revision)
      await sleep(10_000)
      const stateAt = await statesOf(store)
      for (const { mirror, samples, stop } of observers) {
        stop()
        expect(mirror.age).toBeLessThan(8000)
        checkSamples(samples, acks, stateAt)
        expect(samples.length).toBeGreaterThan(40)
      }
    })
  },
)

function checkSamples(
  samples: readonly Sample[],
  acks: readonly Ack[],
  stateAt: (revision: number) => State,
): void {
  let previous: Sample | undefined
  for (const sample of samples) {
    const { time, revision, age, state } = sample
    const currentAt = time - age
    if (revision < (previous?.revision ?? 0)) throw new Error(`The mirror went back to revision ${revision}`)
    if (revision !== previous?.revision || state !== previous.state)
      expect(state, `the state at revision ${revision}`).toEqual(stateAt(revision))
    const missed = acks.find((ack) => ack.time < currentAt && ack.revision > revision)
    if (missed !== undefined)
      throw new Error(
        `The age is ${currentAt - missed.time} ms too low: revision ${missed.revision} is missing`,
      )
    previous = sample
  }
}

/** Opens a mirror, and samples it at every change and five times a second. */
async function observe(store: Store) {
  const mirror = await openMirror(store)
  const samples: Sample[] = []
  const states = new WeakMap<object, State>()
  const state = (): State => {
    const created =
      states.get(mirror.snapshot()) ??
      Object.fromEntries([...mirror].map(([key, entry]) => [key, entry.text()]))
    states.set(mirror.snapshot(), created)
    return created
  }
  const sample = () =>
    samples.push({ time: performance.now(), revision: mirror.revision, age: mirror.age, state: state() })
  const replayed = new Map(mirror)
  mirror.subscribe((changes) => {
    for (const { key, value, previous } of changes) {
      expect(previous).toBe(replayed.get(key))
      if (value === undefined) replayed.delete(key)
      else replayed.set(key, value)
    }
    expect([...replayed.keys()].sort()).toEqual(Object.keys(state()).sort())
    sample()
  })
  const timer = setInterval(sample, 200)
  return { mirror, samples, stop: () => clearInterval(timer) }
}

async function openMirror(store: Store): Promise<Mirror<Entry>> {
  for (;;) {
    try {
      return await store.mirror({ prefix, onError: throwUnlessRefusal })
    } catch (error) {
      throwUnlessRefusal(error)
      await sleep(500)
    }
  }
}

/** Writes single keys, transactions that end outside the prefix, deletions and keys that expire. */
function write(cluster: Cluster, name: string, until: number, acks: Ack[]): Promise<void> {
  const store = cluster.client(name).store('app')
  const key = () => `${prefix}${Math.floor(cluster.random() * 6)}`
  return repeat(until, 700, async (round) => {
    const value = `${name}${round}`
    const writes = [
      () => store.set(key(), value),
      () => store.set(key(), value, { ttl: '2s' }),
      () => store.set('other/key', value),
      () => store.delete(key()),
      () => store.deleteRange({ prefix }),
      () => store.setMany([key(), key(), key()].map((one) => [one, value])),
      () => store.setMany([key(), 'other/key', key(), 'other/last'].map((one) => [one, value])),
    ]
    const written = await writes[Math.floor(cluster.random() * writes.length)]?.()
    if (written !== undefined) acks.push({ time: performance.now(), revision: written.revision })
  })
}

async function repeat(until: number, pauseMs: number, step: (round: number) => Promise<void>): Promise<void> {
  for (let round = 0; performance.now() < until; round += 1) {
    await step(round).catch(throwUnlessRefusal)
    await sleep(pauseMs)
  }
}

function throwUnlessRefusal(error: unknown): void {
  if (!(error instanceof TrivetError)) throw error
}

async function statesOf(store: Store): Promise<(revision: number) => State> {
  const changes = await Array.fromAsync(store.history({ prefix, values: true }))
  changes.reverse()
  return (revision) => {
    const state: State = {}
    for (const change of changes) {
      if (change.revision > revision) break
      const key = change.key.slice(prefix.length)
      if (change.type === 'set') state[key] = new TextDecoder().decode(change.after?.value)
      else delete state[key]
    }
    return state
  }
}

// Flips a bit of a node's log or state while the node is stopped, and reports what happens.
//
// Clients keep writing to the cluster. When the node is ready again, its responses are compared with the
// acknowledged writes. At the end its files are read offline. So the check trusts neither the node's own
// report nor its digest.

import { cp, mkdtemp, open, readdir, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Store } from '../../../src/sdk/index.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { readSmallFile } from '../../../src/store/disk/small-file.ts'
import { readMeta, verifyThroughLevelDb } from '../../../src/store/snapshots/verify.ts'
import { Wal } from '../../../src/store/wal/wal.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'
import type { ProcessCluster } from '../../support/process-cluster.ts'

const keys = 1000

/** The value for a key in a round. It names its write, and all its other bytes derive from that name. */
function contentOf(key: number, round: number): string {
  const random = seeded(key * 1_000_003 + round)
  const filler = Array.from({ length: 200 }, () => random().toString(36).slice(2, 12)).join('')
  return `${key}:${round}:${filler}`
}

/** Slowly rewrites all keys in a loop, and records which writes were acknowledged. */
export class BackgroundWriter {
  /** For each key, the last round that was acknowledged. `#tried` has the last round that was attempted. */
  readonly #acknowledged: number[] = Array.from({ length: keys }, () => 0)
  readonly #tried: number[] = Array.from({ length: keys }, () => 0)
  readonly #store: Store
  #stopped = false
  #running: Promise<void> | undefined

  private constructor(store: Store) {
    this.#store = store
  }

  /** Starts the writer, and resolves once every key exists. */
  static async start(store: Store): Promise<BackgroundWriter> {
    const backgroundWriter = new BackgroundWriter(store)
    const all = Array.from({ length: keys }, (_, key) => key).values()
    await Promise.all(
      Array.from({ length: 64 }, async () => {
        for (const key of all) await eventually(`a write of ${key}`, () => backgroundWriter.#write(key), 60)
      }),
    )
    backgroundWriter.#running = backgroundWriter.#run()
    return backgroundWriter
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await this.#running
  }

  /**
   * Reads all keys from one node, and describes each impossible response: a lost write, or bytes that no
   * client has written.
   */
  async wrongAt(cluster: ProcessCluster, id: string): Promise<readonly string[]> {
    const wrong: string[] = []
    const all = Array.from({ length: keys }, (_, key) => key).values()
    const reader = async () => {
      for (const key of all) {
        const min = this.#acknowledged[key] ?? 0
        // The read is linearizable, and is served from this node's state.
        const answer = await cluster.fetch(id, `/v1/stores/default/keys/rot-${key}`)
        const body = await answer.text()
        // A refusal is not a wrong answer, because the node may just have found the corruption.
        if (answer.status >= 500) continue
        const round = Number(body.split(':')[1])
        const isRight =
          answer.status === 200 &&
          round >= min &&
          round <= (this.#tried[key] ?? 0) &&
          body === contentOf(key, round)
        if (!isRight) wrong.push(`rot-${key}, acknowledged ${min}: ${answer.status} ${body.slice(0, 60)}`)
      }
    }
    await Promise.all(Array.from({ length: 16 }, reader))
    return wrong
  }

  async #run(): Promise<void> {
    const writer = async (first: number) => {
      for (let key = first; !this.#stopped; key = (key + 4) % keys) {
        await this.#write(key)
        await delay(20)
      }
    }
    await Promise.all([0, 1, 2, 3].map(writer))
  }

  async #write(key: number): Promise<boolean> {
    const round = (this.#tried[key] ?? 0) + 1
    this.#tried[key] = round
    try {
      await this.#store.set(`rot-${key}`, contentOf(key, round))
      this.#acknowledged[key] = round
      return true
    } catch (error) {
      if (!(error instanceof TrivetError)) throw error
      return false
    }
  }
}

type Flip = {
  readonly file: string
  readonly offset: number
  readonly bit: number
  readonly size: number
}

export type Outcome = Flip & {
  /** How the node was stopped before the flip. `next` is how it was stopped afterwards. */
  readonly stopped: 'cleanly' | 'killed'
  readonly next: 'cleanly' | 'killed'
  /** The repair that the node has recorded, if any. */
  readonly repaired: { readonly what: 'log' | 'state'; readonly why: string } | undefined
  readonly seconds: number
  /** Descriptions of the node's wrong responses, and of wrong data on its disk afterwards. */
  readonly wrong: readonly string[]
}

/**
 * Picks a random bit in the log or the state. In half of the cases every byte is equally likely, and
 * otherwise every file.
 */
async function draw(data: string, random: () => number): Promise<Flip> {
  const names = await readdir(data)
  const directories = names.filter((name) => name === 'log' || name.startsWith('state-'))
  const directory = directories[Math.floor(random() * directories.length)] ?? 'log'
  const files: { file: string; size: number }[] = []
  for (const name of (await readdir(join(data, directory))).sort()) {
    const found = await stat(join(data, directory, name))
    // Skips the directories of checkpoints, because they disappear soon.
    if (found.isFile() && found.size > 0) files.push({ file: join(directory, name), size: found.size })
  }
  const total = files.reduce((sum, { size }) => sum + size, 0)
  let at = Math.floor(random() * total)
  const byByte = files.find(({ size }) => {
    at -= size
    return at < 0
  })
  const hit = random() < 0.5 ? byByte : files[Math.floor(random() * files.length)]
  if (hit === undefined) throw new Error(`There is no file in ${join(data, directory)}`)
  return { ...hit, offset: Math.floor(random() * hit.size), bit: Math.floor(random() * 8) }
}

async function flip(data: string, { file, offset, bit }: Flip): Promise<void> {
  const handle = await open(join(data, file), 'r+')
  try {
    const byte = Buffer.alloc(1)
    await handle.read(byte, 0, 1, offset)
    byte.writeUInt8(byte.readUInt8(0) ^ (1 << bit))
    await handle.write(byte, 0, 1, offset)
    await handle.sync()
  } finally {
    await handle.close()
  }
}

type Repairs = { readonly repairs: readonly NonNullable<Outcome['repaired']>[] }

/**
 * Flips a bit of a stopped node, starts the node, waits until it reports ready, and stops it. Then it
 * compares that report with the node's responses and with the data on its disk. It first deletes the node's
 * record of repairs, like an operator who trusts the disk again.
 */
export async function rot(
  cluster: ProcessCluster,
  {
    id,
    backgroundWriter,
    random,
    stopped,
  }: { id: string; backgroundWriter: BackgroundWriter; random: () => number; stopped: Outcome['stopped'] },
): Promise<Outcome> {
  const { data } = cluster.node(id)
  await rm(join(data, 'repairs.json'), { force: true })
  const flipped = await draw(data, random)
  await flip(data, flipped)

  const begun = performance.now()
  cluster.start(id)
  await cluster.ready([id], 120)
  const served = await backgroundWriter.wrongAt(cluster, id)
  await eventually(`${id} to be whole and a voter`, () => isWhole(cluster, id), 120)
  const seconds = (performance.now() - begun) / 1000
  const [repaired] = (await recordOf(data)).slice(-1)
  const servedAfter = repaired === undefined ? [] : await backgroundWriter.wrongAt(cluster, id)
  const next = random() < 0.5 ? 'cleanly' : 'killed'
  await end(cluster, id, next)
  const wrong = [...served, ...servedAfter, ...(await scrub(data))]
  return { ...flipped, stopped, next, repaired, seconds, wrong }
}

/** Stops a node cleanly, or kills it. */
export async function end(cluster: ProcessCluster, id: string, how: Outcome['stopped']): Promise<void> {
  await (how === 'cleanly' ? cluster.stop(id) : cluster.kill(id))
}

async function isWhole(cluster: ProcessCluster, id: string): Promise<true | undefined> {
  const leader = await cluster.leader()
  const member = (await cluster.fetchClusterStatus(leader)).members.find((one) => one.id === id)
  const markers = (await readdir(cluster.node(id).data)).filter((name) =>
    ['rebuilding', 'stateless'].includes(name),
  )
  const whole = member?.voter === true && member.alarms.length === 0 && markers.length === 0
  return whole ? true : undefined
}

async function recordOf(data: string): Promise<Repairs['repairs']> {
  const stored = await readSmallFile(realDisk, join(data, 'repairs.json'))
  return typeof stored === 'object' ? (stored as Repairs).repairs : []
}

function fail(error: Error): never {
  throw error
}

/**
 * Looks for corruption in copies of a stopped node's state and log, by verifying every row against the
 * digest.
 */
async function scrub(data: string): Promise<readonly string[]> {
  const copy = await mkdtemp(join(tmpdir(), 'trivet-scrub-'))
  try {
    const place = { disk: realDisk, directory: join(copy, 'log') }
    await cp(join(data, 'log'), place.directory, { recursive: true })
    const peeked = await Wal.peek(place)
    if (peeked === undefined) return ['the log is gone']
    const { node, base } = peeked
    await cp(join(data, base.directory), join(copy, base.directory), { recursive: true })
    const level = await openLevel(join(copy, base.directory))
    try {
      const { index } = await verifyThroughLevelDb({ rows: level, clock: realClock }, {})
      const { lastAppliedTerm: term } = await readMeta(level)
      const wal = await Wal.open({
        ...place,
        node,
        clock: realClock,
        onNotice: fail,
        applied: { index, term },
      })
      await wal.close()
      return []
    } finally {
      await level.close()
    }
  } catch (error) {
    return [`on its disk: ${error instanceof Error ? error.message : String(error)}`]
  } finally {
    await rm(copy, { recursive: true })
  }
}

export function inWords({ file, offset, bit, size, stopped, repaired, seconds, wrong }: Outcome): string {
  const what =
    wrong.length > 0
      ? `WRONG: ${wrong.slice(0, 3).join('; ')}${wrong.length > 3 ? ` and ${wrong.length - 3} more` : ''}`
      : repaired === undefined
        ? 'nothing depends on it: a scrub finds every row as written'
        : `${repaired.what} repaired: ${repaired.why}`
  return `| ${file} | ${offset}.${bit} of ${size} | ${stopped} | ${seconds.toFixed(1)} s | ${what} |`
}

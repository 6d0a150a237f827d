// Runs slow readers on a real LevelDB beside everything that changes its files. Each listing must equal a model
// at its revision, and no key may return an older value (rule 28).

import { existsSync, readdirSync, readlinkSync } from 'node:fs'
import { expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import {
  LevelOnDisk,
  type PinnedIterator,
  type RowRange,
  type StateLevel,
} from '../../../src/store/engine/level.ts'
import { keysSplitAcrossTables } from '../../../src/store/leveldb/legacy/torn-keys.ts'
import { LevelFormatError } from '../../../src/store/leveldb/level-bytes.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import type { Item } from '../../../src/store/model/items.ts'
import { defaultThresholds, formatLimits } from '../../../src/store/model/limits.ts'
import { StateLoader } from '../../../src/store/snapshots/loader.ts'
import { ValueLevel } from '../../../src/store/values/value-level.ts'
import {
  originalKeyOfReplacedRow,
  watchLogKeyForReplacedRow,
} from '../../../src/store/watch-log/watch-log-rows.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import {
  bootstrapRecord,
  bytes,
  del,
  type Machine,
  set,
  TestStates,
  tokens,
  transfer,
} from '../../support/state-fixtures.ts'

const MiB = 1024 * 1024
const seed = Number(process.env['TRIVET_SEED'] ?? 1)
const rounds = Number(process.env['TRIVET_ROUNDS'] ?? 120)
const token = tokens.admin.hash
const withHistory = { name: 'past', history: 3_600_000 }
const keyCounts = { default: 3000, past: 40 }
type Store = keyof typeof keyCounts

const options = {
  bootstrapRecord: {
    ...bootstrapRecord,
    stores: [{ name: 'default' }, withHistory],
    valueBytes: MiB,
    commandVersion,
  },
  limits: { ...formatLimits, smallRangeKeys: 20, collectedKeys: 10 },
  // A short watch log lets replaced values become garbage while readers still need them.
  watchLog: { ageMs: 1, bytes: 1 },
  flushEveryMs: 3_600_000,
  maxPinnedBytes: Number.POSITIVE_INFINITY,
}

const noise = Buffer.alloc(2 * MiB)
const noiseSource = new Random(1)
for (let at = 0; at < noise.length; at += 2) noise.writeUInt16LE(noiseSource.below(2 ** 16), at)

const keyOf = (n: number) => `${n % 37}/${n}`
const lineOf = (key: string, value: Uint8Array | undefined) =>
  `${key} ${value?.length} ${value?.subarray(0, 6).join()}`

class LevelThatKeepsSnapshots extends LevelOnDisk {
  override pinIterator(range: RowRange): PinnedIterator {
    return this.iterator(range)
  }
}

type Reader = {
  readonly pages: AsyncGenerator<Item[], void>
  readonly expected: string[]
  close(): Promise<void>
}

class Walk {
  readonly #random = new Random(seed)
  readonly #model = { default: new Map<string, Buffer>(), past: new Map<string, Buffer>() }
  readonly #readers = new Set<Reader>()
  readonly #machine: Machine

  constructor(machine: Machine) {
    this.#machine = machine
    machine.understood = commandVersion
  }

  async write(round: number): Promise<void> {
    const random = this.#random
    const commands = Array.from({ length: 200 }, (_, n): Command => {
      const store = n < 5 ? 'past' : 'default'
      const isLarge = n === round % 10 && round % 3 === 0
      const key = keyOf(random.below(isLarge || random.happens(0.3) ? 40 : keyCounts[store]))
      if (random.happens(0.1)) {
        this.#model[store].delete(key)
        return del(key, { store })
      }
      const from = random.below(MiB)
      const value = noise.subarray(from, from + (isLarge ? MiB : random.happens(0.05) ? 5000 : 1900))
      this.#model[store].set(key, value)
      return set(key, value, { store })
    })
    commands.push({ type: 'collectRange' })
    if (round % 7 === 0) {
      const prefix = `${random.below(37)}/`
      for (const key of this.#model.default.keys())
        if (key.startsWith(prefix)) this.#model.default.delete(key)
      commands.push({ type: 'deleteRange', token, store: 'default', prefix: bytes(prefix) })
    }
    if (round % 100 === 70)
      commands.push({ type: 'purgeHistory', token, store: 'past', purgedKey: bytes(keyOf(1)), after: 0 })
    if (round % 50 === 0) {
      const store = this.#machine.state.catalog.store('past')?.number ?? 0
      this.#model.past.clear()
      commands.push(
        { type: 'dropStore', token, name: 'past' },
        { type: 'collect', store },
        { type: 'createStore', token, definition: withHistory },
      )
    }
    expect((await this.#machine.run(...commands)).filter(({ type }) => type === 'refused')).toEqual([])
  }

  async openReader(): Promise<void> {
    const random = this.#random
    const store: Store = random.happens(0.3) ? 'past' : 'default'
    const reverse = random.happens(0.5)
    const isGrouped = random.happens(0.2)
    const prefixes = random.pick([[''], ['1'], ['2', 'none', '30/']])
    const expected = prefixes.flatMap((prefix) => {
      const keys = [...this.#model[store].keys()].filter((key) => key.startsWith(prefix)).sort()
      const lines = keys.map((key) => {
        const groupEnd = isGrouped ? key.indexOf('/', prefix.length) + 1 : 0
        return groupEnd > 0
          ? lineOf(key.slice(0, groupEnd), bytes(''))
          : lineOf(key, this.#model[store].get(key))
      })
      return [...new Set(reverse ? lines.reverse() : lines)]
    })
    const delimiters = isGrouped ? [bytes('/')] : undefined
    const { state } = this.#machine
    const read = await state.reads.openRead(
      prefixes.map((prefix) => ({ store, prefix: bytes(prefix), reverse, delimiters })),
      { limit: 1 + Math.floor(expected.length / random.pick([3, 40])), maxBytes: 256 * 1024 },
    )
    expect(read.revision).toBe(state.revision)
    this.#readers.add({ pages: read.pages(), expected, close: read.close })
  }

  /** Lets each reader read one page. Returns the number of unfinished readers. */
  async advanceReaders(): Promise<number> {
    for (const reader of this.#readers) {
      const { value: items } = await reader.pages.next()
      const lines = items?.map(({ key, value }) => lineOf(String(key), value)) ?? []
      expect(lines, 'a listing differs from the model').toEqual(reader.expected.splice(0, items?.length ?? 1))
      if (items !== undefined) continue
      this.#readers.delete(reader)
      await reader.close()
    }
    return this.#readers.size
  }

  async checkAllKeys(state = this.#machine.state): Promise<void> {
    const keys = Array.from({ length: keyCounts.default }, (_, n) => keyOf(n))
    const items = await state.reads.getAll('default', keys.map(bytes))
    const isOld = (key: string, at: number) =>
      lineOf(key, items[at]?.value) !== lineOf(key, this.#model.default.get(key))
    expect(keys.filter(isOld), 'LevelDB has kept two versions, and returned the older').toEqual([])
  }
}

async function openSmallLevel(Level: typeof LevelOnDisk, directory: string): Promise<StateLevel> {
  const database = new Level(directory, { writeBufferSize: MiB })
  await database.open()
  const moves = { watchLogKeyOf: watchLogKeyForReplacedRow, originalKeyOf: originalKeyOfReplacedRow }
  const limits = { largeBytes: 2048, fullBytes: MiB }
  return ValueLevel.open({ database, disk: realDisk, directory, clock: realClock, limits, ...moves })
}

/** An older value returns only rarely. Its precondition is common: a key's versions in two tables of a level. */
async function checkTables(directory: string): Promise<void> {
  const splitKeys = await keysSplitAcrossTables(directory).catch((error) => {
    // LevelDB is appending to its MANIFEST.
    if (error instanceof LevelFormatError) return []
    throw error
  })
  expect(splitKeys.length, 'LevelDB has kept two versions in neighbouring tables').toBe(0)
}

/** Counts the removed value files that this process still has open. Only Linux tells. */
function countRemovedOpenFiles(directory: string): number {
  const links = existsSync('/proc/self/fd') ? readdirSync('/proc/self/fd') : []
  return links.filter((name) => {
    try {
      const target = readlinkSync(`/proc/self/fd/${name}`)
      return target.startsWith(directory) && target.endsWith('.values (deleted)')
    } catch {
      // The descriptor was closed meanwhile.
      return false
    }
  }).length
}

async function run(Level: typeof LevelOnDisk, roundCount: number): Promise<void> {
  await using testStates = new TestStates()
  const directory = await testStates.directory()
  const thresholds = { ...defaultThresholds, cachedRows: 0 }
  const machine = await testStates.open(await openSmallLevel(Level, directory), { ...options, thresholds })
  const { state } = machine
  await state.verifyRows()
  const walk = new Walk(machine)
  for (let round = 1; round <= roundCount; round++) {
    await walk.write(round)
    // Readers begin before a batch, during one, and with no batch in sight.
    if (round % 6 === 0) await walk.openReader()
    const batch = round % 4 > 0 && state.flush()
    if (round % 6 === 3) await walk.openReader()
    await Promise.all([batch, walk.advanceReaders()])
    state.maintain({ isLow: false, freeBytes: 2 ** 40 })
    await checkTables(directory)
    if (round % 20 === 19) await walk.checkAllKeys()
  }
  while ((await walk.advanceReaders()) > 0);
  expect([state.reads.longReadCount(), countRemovedOpenFiles(directory)]).toEqual([0, 0])

  // A repair replaces the state with a snapshot. A reader of the old state must fail, and not just end.
  const read = await state.reads.openRead([{ store: 'default' }], { limit: 1, maxBytes: 1 })
  const snapshot = await state.copies.snapshot()
  const level = await openSmallLevel(Level, await testStates.directory())
  const loader = await StateLoader.open({ level, expected: snapshot })
  await transfer(snapshot, loader, MiB)
  await loader.finish()
  await state.close()
  await expect(Array.fromAsync(read.pages())).rejects.toMatchObject({ code: 'shutting-down' })
  await read.close()
  await walk.checkAllKeys((await testStates.open(level, options)).state)
  expect(testStates.failures).toEqual([])
}

it(`slow readers see their revision, and no key gets an older value (seed ${seed}) (rule 28)`, () =>
  run(LevelOnDisk, rounds))

it("finds LevelDB's bug if the readers keep their snapshots open", async () => {
  await expect(run(LevelThatKeepsSnapshots, 10 * rounds)).rejects.toThrow('LevelDB has kept two versions')
})

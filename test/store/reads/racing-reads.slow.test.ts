// Starts reads at every pause of commands and batches. Each must equal a model at the revision that it reports.

import { expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import type { ItemOrMetadata } from '../../../src/store/model/items.ts'
import { defaultThresholds, formatLimits } from '../../../src/store/model/limits.ts'
import type { Reads } from '../../../src/store/reads/reads.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { bootstrapRecord, bytes, pausingClock, TestStates, tokens } from '../../support/state-fixtures.ts'

const seeds = Array.from({ length: Number(process.env['TRIVET_ROUNDS'] ?? 2) }, (_, n) => n + 1)
const stores = ['default', 'past']
const keys = ['a', 'a/', 'b/', 'b/c/', 'c/']
  .flatMap((prefix) => ['', ...'0123456789'].map((last) => prefix + last))
  .sort()

/** The values by `store key`. */
type Model = ReadonlyMap<string, string>
type Observation = { revision: number; actual: unknown[]; expectedIn(model: Model): unknown[] }

const textOf = (item: ItemOrMetadata | undefined) => item?.value && Buffer.from(item.value).toString().trim()

/** Returns a transaction, and applies it to the model. */
function drawTransaction(random: Random, model: Map<string, string>, text: string): Command {
  const operations = Array.from({ length: random.pick([1, 5, 40]) }, (_, n): Operation => {
    const [store, key] = [random.pick(stores), random.pick(keys)]
    if (n === 0 && random.happens(0.3)) {
      const prefix = key.slice(0, 2)
      for (const name of model.keys()) if (name.startsWith(`${store} ${prefix}`)) model.delete(name)
      return { type: 'deletePrefix', store, prefix: bytes(prefix) }
    }
    model.delete(`${store} ${key}`)
    if (random.happens(0.2)) return { type: 'delete', store, key: bytes(key) }
    model.set(`${store} ${key}`, text)
    const value = bytes(text.padEnd(random.happens(0.1) ? 9000 : 0))
    return { type: 'set', store, key: bytes(key), value, contentType: 'text/plain' }
  })
  // biome-ignore lint/suspicious/noThenProperty: the log's name for it; a command is never awaited.
  return { type: 'transaction', token: tokens.admin.hash, if: [], then: operations, else: [] }
}

async function readKeys(random: Random, reads: Reads): Promise<Observation> {
  const targets = Array.from({ length: 12 }, () => ({
    store: random.pick(stores),
    key: bytes(random.pick(keys)),
  }))
  const { items, revision } = await reads.getAcrossStores(targets, {})
  const expectedIn = (model: Model) => targets.map(({ store, key }) => model.get(`${store} ${key}`))
  return { revision, actual: items.map(textOf), expectedIn }
}

async function readRange(random: Random, reads: Reads): Promise<Observation> {
  const [store, prefix] = [random.pick(stores), random.pick(['', '', 'a', 'b/'])]
  const [reverse, isGrouped] = [random.happens(0.5), random.happens(0.4)]
  const read = await reads.openRead(
    [{ store, prefix: bytes(prefix), reverse, delimiters: isGrouped ? [bytes('/')] : undefined }],
    { limit: random.pick([1, 3, 100]), maxBytes: random.pick([1, 10_000, 100_000]) },
  )
  const items = (await Array.fromAsync(read.pages())).flat()
  const expectedIn = (model: Model) => {
    const lines = keys
      .filter((key) => key.startsWith(prefix) && model.has(`${store} ${key}`))
      .map((key) => {
        const groupEnd = isGrouped ? key.indexOf('/', prefix.length) + 1 : 0
        return groupEnd > 0 ? `${key.slice(0, groupEnd)}=` : `${key}=${model.get(`${store} ${key}`)}`
      })
    return [...new Set(reverse ? lines.reverse() : lines)]
  }
  return { revision: read.revision, actual: items.map((item) => `${item.key}=${textOf(item)}`), expectedIn }
}

it.each(seeds)(
  'reads that race with transactions and a close see one revision (seed %i) (rule 28)',
  async (seed) => {
    await using testStates = new TestStates()
    const random = new Random(seed)
    const machine = await testStates.open(await openLevel(await testStates.directory()), {
      bootstrapRecord: {
        ...bootstrapRecord,
        stores: [{ name: 'default' }, { name: 'past', history: 3_600_000 }],
        valueBytes: 9000,
        commandVersion,
      },
      clock: pausingClock().clock,
      limits: { ...formatLimits, smallRangeKeys: 6, collectedKeys: 4 },
      thresholds: { ...defaultThresholds, recordsPerStep: 2, listedUnwritten: random.pick([5, 1000]) },
    })
    machine.understood = commandVersion
    const { state } = machine
    const model = new Map<string, string>()
    const modelsByRevision = new Map<number, Model>([[0, new Map()]])
    const observations: Observation[] = []
    const readerEnds = Promise.allSettled(
      [readKeys, readRange, readRange, readRange].map(async (read) => {
        for (;;) {
          const minRevision = state.revision
          const observation = await read(random, state.reads)
          expect(observation.revision).toBeGreaterThanOrEqual(minRevision)
          observations.push(observation)
          await realClock.turn()
        }
      }),
    )
    for (let round = 1; round <= 40; round++) {
      const transaction = drawTransaction(random, model, `v${round}`)
      const batch = random.happens(0.2) && state.flush()
      const [[outcome]] = await Promise.all([machine.run(transaction, { type: 'collectRange' }), batch])
      expect(outcome).toMatchObject({ type: 'transaction' })
      modelsByRevision.set(state.revision, new Map(model))
    }
    await state.close()
    for (const end of await readerEnds) expect(end).toMatchObject({ reason: { code: 'shutting-down' } })
    for (const { revision, actual, expectedIn } of observations)
      expect(actual).toEqual(expectedIn(modelsByRevision.get(revision) ?? new Map()))
    expect(testStates.failures).toEqual([])
  },
)

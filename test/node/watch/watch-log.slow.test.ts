// Tests the watch log, from which watches resume on one node. It must have no gaps, whatever was trimmed,
// restarted or dropped.

import { setImmediate as turn } from 'node:timers/promises'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { ChangePosition } from '../../../src/store/model/change.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { watchLogTables } from '../../../src/store/rows/row-keys.ts'
import { StateLoader } from '../../../src/store/snapshots/loader.ts'
import { maxInlineValueBytes } from '../../../src/store/watch-log/watch-log.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import {
  bootstrapRecord,
  bytes,
  del,
  memory,
  set,
  TestStates,
  transfer,
} from '../../support/state-fixtures.ts'
import { eventLines, type Reader, textOf, WatchFixture } from './watch-fixture.ts'

describe('the watch log', () => {
  it('a watch that resumes from before the start of the watch log is told the oldest revision that still works (rule 24)', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { watchLog: { ageMs: 1000, bytes: 1024 * 1024 } })
    for (let n = 1; n <= 20; n++)
      await fixture.machine.runAt(bootstrapRecord.bootstrappedAt + n * 100, set('a', `${n}`))
    await fixture.machine.state.flush()
    const early = await fixture
      .watch({ start: { type: 'after', position: { revision: 1 } } })
      .until(() => false)
    const [end] = early.events
    expect(early.events).toHaveLength(1)
    if (end?.type !== 'compacted') throw new Error('it is kept')
    expect(end.oldest).toBeGreaterThan(5)
    expect(end.oldest).toBeLessThanOrEqual(10)
    const { oldest } = end
    const late = await fixture.watch({ start: { type: 'after', position: { revision: oldest } } }).upTo(20)
    expect(eventLines(late)).toEqual([
      ...Array.from({ length: 20 - oldest }, (_, n) => `set a ${oldest + 1 + n}`),
      'progress',
    ])
  })

  it('the watch log stays within its byte limit in LevelDB (rule 24)', async () => {
    await using testStates = new TestStates()
    const limit = 64 * 1024
    const fixture = await WatchFixture.make(testStates, { watchLog: { ageMs: 1e9, bytes: limit } })
    for (let n = 0; n < 400; n++) await fixture.machine.run(set(`a${n % 3}`, Buffer.alloc(900, `${n}`)))
    await fixture.machine.state.flush()
    const size = async () => {
      const range = { gte: Buffer.of(0, 0x83), lt: Buffer.of(0, 0x86) }
      const rows = await fixture.level.lock.read(() => fixture.level.iterator(range).all())
      return rows.reduce((sum, [key, value]) => sum + key.length + value.length, 0)
    }
    await eventually(async () => expect(await size()).toBeLessThan(limit * 1.1))
    expect(await size()).toBeGreaterThan(limit / 3)
  })

  it('the watch log survives a restart (rule 24)', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    await fixture.machine.run(set('a', '1'))
    await fixture.restart()
    await fixture.machine.run(set('a', '2'))
    const kept = await fixture.watch({ start: { type: 'after', position: { revision: 0 } } }).upTo(2)
    expect(eventLines(kept)).toEqual(['set a 1', 'set a 2', 'progress'])
  })

  it('the watch log starts over in a state that was installed from a snapshot (rule 24)', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    await fixture.machine.run(set('a', '1'), set('a', '2'))
    const snapshot = await fixture.machine.state.copies.snapshot()
    const { index, term, digest } = snapshot
    const level = await memory()
    const loader = await StateLoader.open({ level, expected: { index, term, digest } })
    await transfer(snapshot, loader, 64 * 1024)
    await loader.finish()
    await snapshot.close()
    const machine = fixture.machine.on((await testStates.open(level)).state)
    fixture.hub.setState(machine.state)
    const reader = fixture.watch({ start: { type: 'after', position: { revision: 1 } } })
    expect((await reader.until(() => false)).events).toEqual([{ type: 'compacted', oldest: 2 }])
    await machine.run(set('a', '3'))
    const later = await fixture.watch({ start: { type: 'after', position: { revision: 2 } } }).upTo(3)
    expect(eventLines(later)).toEqual(['set a 3', 'progress'])
  })

  it('the watch log starts over after an older version without a watch log has written to the state (rule 24)', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    await fixture.machine.run(set('a', '1'), set('a', '2'))
    await fixture.machine.state.flush()
    const header = Buffer.from(watchLogTables.header)
    const stale = await fixture.level.get(header)
    await fixture.machine.run(set('a', '3'))
    await fixture.machine.state.flush()
    await fixture.level.corrupt([{ type: 'put', key: header, value: stale ?? Buffer.alloc(0) }])
    await fixture.restart()
    const reader = fixture.watch({ start: { type: 'after', position: { revision: 1 } } })
    expect((await reader.until(() => false)).events).toEqual([{ type: 'compacted', oldest: 3 }])
  })

  it('delivers every change to a watcher that disconnects and resumes at random', async () => {
    await fc.assert(
      fc.property(fc.array(step, { minLength: 1, maxLength: 60 }), fc.nat(), async (steps, seed) => {
        await using testStates = new TestStates()
        const bytesKept = [700, 3000, 1_000_000][seed % 3] ?? 0
        const fixture = await WatchFixture.make(testStates, {
          bootstrapRecord: { ...bootstrapRecord, valueBytes: 2 * maxInlineValueBytes },
          watchLog: { ageMs: 1e9, bytes: bytesKept },
          flushEveryMs: seed % 2,
        })
        const model = new Model()
        const clients = queries.map((prefix) => new Client(prefix))
        for (const one of steps) {
          switch (one.type) {
            case 'write': {
              model.apply(one.commands)
              // Some clients read while the write is applied.
              const reads = one.readers.map((client) => clients[client]?.read(fixture, 1))
              for (let turns = 0; turns < one.turns; turns++) await turn()
              await fixture.machine.run(...one.commands)
              fixture.sendProgress()
              await Promise.all(reads)
              break
            }
            case 'read': {
              const read = clients[one.client]?.read(fixture, one.groups)
              while (await Promise.race([read?.then(() => false), turn(true)])) fixture.sendProgress()
              break
            }
            case 'cut':
              await clients[one.client]?.cut()
              break
            case 'restart':
              await fixture.restart()
              break
            default:
              one satisfies never
          }
        }
        const { revision } = fixture.machine.state
        for (const client of clients) {
          await client.readTo(fixture, revision)
          expect(client.mirror).toEqual(model.under(client.prefix))
          client.check(model)
        }
        await Promise.all(clients.map((client) => client.cut()))
        expect(fixture.hub.size).toBe(0)
      }),
      { numRuns: 200 },
    )
  }, 60_000)
})

const keyName = fc.constantFrom('a', 'a/1', 'a/2', 'b', 'b/1')
const queries = ['', 'a', 'a/', 'b/1']

type Step =
  | {
      readonly type: 'write'
      readonly commands: readonly Command[]
      readonly readers: readonly number[]
      /** How many turns of the event loop the readers start before the write. */
      readonly turns: number
    }
  | { readonly type: 'read'; readonly client: number; readonly groups: number }
  | { readonly type: 'cut'; readonly client: number }
  | { readonly type: 'restart' }

/** Short values, which the watch log stores with their events, and longer values, which it does not store. */
const text = fc.oneof(
  { weight: 3, arbitrary: fc.string({ maxLength: 8 }) },
  { weight: 1, arbitrary: fc.nat(99).map((n) => `${n}`.padEnd(maxInlineValueBytes + 1, '.')) },
)

const command = fc.oneof(
  {
    weight: 3,
    arbitrary: fc.tuple(keyName, text).map(([key, value]) => set(key, value)),
  },
  { weight: 1, arbitrary: keyName.map((key) => del(key)) },
)

const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc
      .record({
        commands: fc.array(command, { minLength: 1, maxLength: 4 }),
        readers: fc.uniqueArray(fc.nat(3), { maxLength: 4 }),
        turns: fc.nat(6),
      })
      .map((one): Step => ({ type: 'write', ...one })),
  },
  {
    weight: 6,
    arbitrary: fc
      .record({ client: fc.nat(3), groups: fc.integer({ min: 1, max: 3 }) })
      .map((one): Step => ({ type: 'read', ...one })),
  },
  { weight: 2, arbitrary: fc.nat(3).map((client): Step => ({ type: 'cut', client })) },
  { weight: 1, arbitrary: fc.constant<Step>({ type: 'restart' }) },
)

/** The current value of each key, and every change so far. */
class Model {
  readonly #keys = new Map<string, string>()
  readonly changes: { readonly revision: number; readonly key: string; readonly text: string }[] = []
  #revision = 0

  apply(commands: readonly Command[]): void {
    for (const one of commands) {
      this.#revision += 1
      if (one.type !== 'set' && one.type !== 'delete') throw new Error(`no ${one.type} here`)
      const key = Buffer.from(one.key).toString()
      if (one.type === 'set') this.#keys.set(key, Buffer.from(one.value).toString())
      else if (!this.#keys.delete(key)) continue
      const value = one.type === 'set' ? Buffer.from(one.value).toString() : ''
      this.changes.push({ revision: this.#revision, key, text: `${one.type} ${key} ${value}`.trim() })
    }
  }

  under(prefix: string): ReadonlyMap<string, string> {
    return new Map([...this.#keys].filter(([key]) => key.startsWith(prefix)).sort())
  }
}

/**
 * A client that mirrors the keys that it watches. It starts from a snapshot, and takes a new one when its
 * missed changes are compacted.
 */
class Client {
  readonly prefix: string
  #keys = new Map<string, string>()
  #reader: Reader | undefined
  #taken = 0
  #id: ChangePosition | undefined
  /** The uninterrupted runs of changes: the position after which each begins, and its events. */
  readonly #runs: { readonly from: number; to: number; readonly told: string[] }[] = []

  constructor(prefix: string) {
    this.prefix = prefix
  }

  get mirror(): ReadonlyMap<string, string> {
    return new Map([...this.#keys].sort())
  }

  async read(fixture: WatchFixture, groups: number): Promise<void> {
    for (let n = 0; n < groups; n++) {
      const reader = this.#open(fixture)
      await reader.read()
      await this.#take(reader)
    }
  }

  async readTo(fixture: WatchFixture, revision: number): Promise<void> {
    while (this.#id === undefined || this.#id.revision < revision) {
      const reader = this.#open(fixture)
      if (reader.types.includes('progress')) fixture.sendProgress()
      await reader.read()
      await this.#take(reader)
    }
  }

  async cut(): Promise<void> {
    await this.#reader?.close()
    this.#reader = undefined
  }

  check({ changes }: Model): void {
    for (const { from, to, told } of this.#runs) {
      const expected = changes.filter(
        ({ revision, key }) => revision > from && revision <= to && key.startsWith(this.prefix),
      )
      expect(told).toEqual(expected.map(({ text }) => text))
    }
  }

  #open(fixture: WatchFixture): Reader {
    if (this.#reader === undefined) {
      const start =
        this.#id === undefined
          ? ({ type: 'snapshot' } as const)
          : ({ type: 'after', position: this.#id } as const)
      if (start.type === 'snapshot') this.#keys = new Map()
      this.#reader = fixture.watch({ prefixes: this.prefix === '' ? [] : [bytes(this.prefix)], start })
      this.#taken = 0
    }
    return this.#reader
  }

  async #take(reader: Reader): Promise<void> {
    for (const event of reader.events.slice(this.#taken)) {
      this.#taken += 1
      if (event.type === 'set') {
        this.#keys.set(Buffer.from(event.key).toString(), Buffer.from(event.record.value ?? []).toString())
      } else if (event.type === 'delete') {
        this.#keys.delete(Buffer.from(event.key).toString())
      } else if (event.type === 'compacted') {
        this.#id = undefined
        await this.cut()
        return
      }
      if (!('id' in event) || event.id === undefined) continue
      const { revision } = event.id
      if (this.#id === undefined) this.#runs.push({ from: revision, to: revision, told: [] })
      this.#id = event.id
      const run = this.#runs.at(-1)
      if (run === undefined) throw new Error('a run has begun')
      if (event.type !== 'progress') run.told.push(textOf(event))
      run.to = revision
    }
    if (reader.ended) await this.cut()
  }
}

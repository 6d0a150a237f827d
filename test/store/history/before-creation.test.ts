// Tests reads at a time before a store's creation. The store counts as empty then only if its history has
// every change, because otherwise "empty" would be a guess.

import { describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import type { BootstrapRecord } from '../../../src/store/model/bootstrap-record.ts'
import type { Command, RestoreStep } from '../../../src/store/model/commands.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { decodeBackup } from '../../../src/store/snapshots/backup-format.ts'
import { StateLoader } from '../../../src/store/snapshots/loader.ts'
import { reassignCluster } from '../../../src/store/snapshots/reassign-cluster.ts'
import { bytes, del, type Machine, memory, set, TestStates, transfer } from '../../support/state-fixtures.ts'
import { hour, bootstrapRecord as released, token } from './fixtures.ts'

const bootstrapRecord: BootstrapRecord = { ...released, commandVersion: 8 }
const limits = { ...formatLimits, auditAccountBytes: 2000 }
const from = { time: asWallTime(bootstrapRecord.bootstrappedAt - hour) }

/**
 * A state with one store that has had a history since its creation, and has had the keys `gone` and `kept`.
 */
class StoreFixture extends TestStates {
  readonly store: string
  machine!: Machine
  level!: Awaited<ReturnType<typeof memory>>

  constructor(store: string) {
    super()
    this.store = store
  }

  async begin(): Promise<void> {
    this.level = await memory()
    this.machine = await this.open(this.level, { bootstrapRecord, limits })
    await this.run(set('unrelated', 'x'))
    if (this.store === 'young') await this.create({ history: hour })
    await this.fill()
  }

  async run(...commands: Command[]): Promise<void> {
    this.machine.understood = 8
    for (const command of commands)
      expect(await this.machine.run(command)).not.toMatchObject([{ type: 'refused' }])
  }

  create(settings: object, name = this.store): Promise<void> {
    return this.run({ type: 'createStore', token, definition: { name, ...settings } })
  }

  update(changes: object): Promise<void> {
    return this.run({ type: 'updateStore', token, name: this.store, changes })
  }

  drop(): Promise<void> {
    return this.run({ type: 'dropStore', token, name: this.store })
  }

  fill(): Promise<void> {
    const { store } = this
    return this.run(set('gone', '1', { store }), set('kept', '2', { store }), del('gone', { store }))
  }

  async reopen(clusterId = bootstrapRecord.clusterId): Promise<void> {
    await this.machine.state.close()
    this.level = await this.level.restart()
    const { configuration } = bootstrapRecord
    await reassignCluster(
      this.level,
      { clusterId, configuration, bootstrappedAt: bootstrapRecord.bootstrappedAt },
      realClock,
    )
    const { state } = await this.open(this.level, {
      bootstrapRecord: { ...bootstrapRecord, clusterId },
      limits,
    })
    this.machine = this.machine.on(state)
  }

  async takeSnapshot(): Promise<void> {
    const snapshot = await this.machine.state.copies.snapshot()
    const level = await memory()
    const loader = await StateLoader.open({ level, expected: snapshot, clock: realClock })
    await transfer(snapshot, loader, 4096)
    await loader.finish()
    await snapshot.close()
    this.machine = this.machine.on((await this.open(level, { bootstrapRecord, limits })).state)
  }

  /**
   * Restores a backup of the state into a new cluster, which has an empty store with the same name and a
   * complete history.
   */
  async restore(): Promise<void> {
    const steps: RestoreStep[] = []
    for await (const part of decodeBackup(this.machine.state.copies.backup())) {
      if (part.type === 'header') steps.push({ type: 'begin', header: part.bytes })
      else if (part.type === 'rows') steps.push({ type: 'rows', number: steps.length, rows: part.bytes })
      else steps.push({ type: 'link', rows: part.rows, digest: part.digest })
    }
    this.machine = await this.open(await memory(), { bootstrapRecord, limits })
    if (this.store === 'young') await this.create({ history: hour })
    await this.run(...steps.map((step): Command => ({ type: 'restore', token, restore: 'r', step })))
  }

  /**
   * Runs each kind of history read at a time before the store's creation. Returns the number of items or the
   * error code of each read.
   */
  reads(): Promise<unknown[]> {
    const { store, machine } = this
    const page = { store, limit: 100, values: false }
    const reads = [
      machine.state.reads
        .readHistory({ type: 'get', store, at: from, keys: [bytes('kept')] })
        .then(({ items }) => items.filter(Boolean)),
      machine.state.reads
        .readHistory({ type: 'list', ...page, at: from, maxBytes: 1000 })
        .then(({ items }) => items),
      machine.state.reads
        .readHistory({ type: 'changes', ...page, to: from, order: 'oldest' })
        .then(({ changes }) => changes),
      machine.state.reads
        .readHistory({ type: 'changedKeys', ...page, from, deleted: true })
        .then(({ keys }) => keys),
      machine.state.reads
        .readHistory({ type: 'changedKeys', ...page, from, fromField: 'to', by: 'admin' })
        .then(({ keys }) => keys),
      machine.state.reads
        .readHistory({ type: 'changedKeys', ...page, from, fromField: 'to' })
        .then(({ keys }) => keys),
    ]
    return Promise.all(
      reads.map((read) =>
        read.then(
          ({ length }) => length,
          ({ code }) => code,
        ),
      ),
    )
  }
}

/**
 * The results for a store that counts as empty. The last read is a revert for all tokens, which is refused
 * because it would only delete.
 */
const empty = [0, 0, 0, 1, 2, 'compacted']
const refused = empty.map(() => 'compacted')

type Case = readonly [
  after: string,
  expected: readonly unknown[],
  run: (fixture: StoreFixture) => Promise<unknown>,
]

const cases: readonly Case[] = [
  ['no further command', empty, async () => {}],
  ['a restart', empty, (one) => one.reopen()],
  ['a snapshot', empty, (one) => one.takeSnapshot()],
  ['raising the history setting', empty, (one) => one.update({ history: 2 * hour })],
  [
    'a purge',
    empty,
    (one) => one.run({ type: 'purgeHistory', token, store: one.store, purgedKey: bytes('gone'), after: 0 }),
  ],
  ['the creation of another store', empty, (one) => one.create({ history: hour }, 'later')],
  [
    'a drop, and a new store of its name',
    empty,
    async (one) => {
      await one.run(set('old', '1', { store: one.store }), del('old', { store: one.store }))
      await one.drop()
      await one.create({ history: hour })
      await one.fill()
    },
  ],
  [
    'a drop, and a new store that gets its history later',
    refused,
    async (one) => {
      await one.drop()
      await one.create({})
      await one.fill()
      await one.update({ history: hour })
    },
  ],
  [
    'its history was turned off and on',
    refused,
    (one) => one.update({ history: null }).then(() => one.update({ history: hour })),
  ],
  [
    'a trim',
    refused,
    async (one) => {
      const store = one.machine.state.catalog.store(one.store)?.number ?? 0
      await one.run({ type: 'trimHistory', store, maxBytes: 1 })
    },
  ],
  [
    'a delete that exceeds the history budget',
    refused,
    (one) => one.run({ type: 'limitHistory', budgetBytes: 0 }, del('kept', { store: one.store })),
  ],
  ['a restore', refused, (one) => one.restore()],
  ['a recovery', refused, (one) => one.reopen('f'.repeat(32)).then(() => one.run(set('first', 'x')))],
]

describe.each(['other', 'young'])('reading a store as it was before its creation: the store %s', (store) => {
  it.each(cases)(
    'finds the store empty if its history is complete, and otherwise refuses the read: after %s, gets %j',
    async (_, expected, run) => {
      await using fixture = new StoreFixture(store)
      await fixture.begin()
      await run(fixture)
      await fixture.run(set('later', 'x'))
      expect(await fixture.reads()).toEqual(expected)
    },
  )
})

it("refuses a read from before a store's creation once the audit log no longer records that creation", async () => {
  await using fixture = new StoreFixture('young')
  await fixture.begin()
  for (let n = 0; n < 20; n++) await fixture.create({}, `s${n}`)
  expect(await fixture.reads()).toEqual(refused)
})

// Checks the effects of range deletes that no reader can see: the history budget that a delete uses, the size
// of each removal step, and rows that are left behind.

import assert from 'node:assert/strict'
import { historyBytesOfDelete } from '../../../src/store/history/histories.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import type { Limits } from '../../../src/store/model/limits.ts'
import { tableOf, tableRange } from '../../../src/store/rows/row-keys.ts'
import { bytes, del, Machine, rows, set, tokens } from '../../support/state-fixtures.ts'
import type { LogWriter } from './log.ts'
import { mintsOfWorker, worker } from './scenarios.ts'
import { textOf } from './view.ts'

const token = tokens.admin.hash
const everything = { store: 'default', limit: 1000, maxBytes: 2 ** 20 }
const permanentTables = [
  'meta',
  'stores',
  'tokens',
  'droppedNames',
  'origins',
  'outcomes',
  'sessions',
  'idempotencyKeys',
  'audit',
]

/** Runs these checks after the generated log, and leaves the state empty. */
export async function checkRemoval({ state, level }: LogWriter, limits: Limits): Promise<void> {
  const machine = new Machine(state)
  machine.understood = commandVersion
  await checkBudget(machine)
  const countRecords = async () => {
    await state.flush()
    return (await level.lock.read(() => level.keys(tableRange('records')).all())).length
  }
  const before = await countRecords()
  await machine.runAt(state.time, { type: 'collectRange' })
  assert(before - (await countRecords()) <= limits.collectedKeys, 'One step removes too many rows')
  await deleteEverything(machine)
  await state.flush()
  const tables = new Set((await rows(level)).map(([key]) => tableOf(key)))
  const left = [...tables].filter((table) => !permanentTables.includes(table))
  assert.equal(
    textOf([left, state.catalog.store('default')?.bytes]),
    '[[],0]',
    `Rows or bytes are left: ${left}`,
  )
  await state.verifyRows()
}

/**
 * Checks that a range delete uses as much history budget as deleting its keys one by one, and that a history
 * query by the token's minter finds the deletes.
 */
async function checkBudget(machine: Machine): Promise<void> {
  const { state } = machine
  const budgetBytes = 2 ** 30
  const sets = ['a/0', 'a/1', 'a/2'].map((key) => set(key, key))
  await machine.runAt(state.time, { type: 'expire', records: [], tokens: [] }, ...sets, ...mintsOfWorker, {
    type: 'limitHistory',
    budgetBytes,
  })
  const prefix = bytes('a/')
  // The delete spares locks.
  const items = (await state.reads.list({ ...everything, prefix })).items.filter(
    ({ key, expires }) => expires === undefined || !Buffer.from(key).includes('/.lock/'),
  )
  const [outcome] = await machine.runAt(state.time, {
    type: 'deleteRange',
    token: worker.hash,
    store: 'default',
    prefix,
  })
  if (outcome?.type !== 'rangeDeleted' || state.catalog.store('default')?.history === undefined) return
  const from = { revision: outcome.revision - 1 }
  const query = {
    ...everything,
    type: 'changes',
    from,
    by: 'boss',
    includeMinted: true,
    order: 'oldest',
    values: false,
  } as const
  assert.equal((await state.reads.readHistory(query)).changes.length, items.length, 'the deletes of a minter')
  const costs = items.map((item) =>
    historyBytesOfDelete(item.key.length, { ...item, size: item.value.length }),
  )
  const taken = budgetBytes - (state.garbage.histories.budgetBytes ?? 0)
  assert.equal(
    taken,
    costs.reduce((sum, cost) => sum + cost, 0),
    `A range has taken ${taken} of the budget, for ${costs}`,
  )
}

/** Deletes all keys and stores, and runs the garbage collection that a leader would run. */
async function deleteEverything(machine: Machine): Promise<void> {
  const { state } = machine
  // An hour later everything has expired, including an unfinished restore.
  const time = state.time + 3_600_000
  const { items } = await state.reads.list(everything)
  await machine.runAt(
    time,
    ...items.map(({ key }) => del(key)),
    { type: 'updateStore', token, name: 'default', changes: { history: null } },
    ...state.catalog.stores().map(({ name }): Command => ({ type: 'dropStore', token, name })),
    ...state.catalog.apps().map(({ id }): Command => ({ type: 'removeApp', token, app: id })),
  )
  for (let left = 1000; ; left--) {
    const due = await state.garbage.findExpiredItems(time, 1000)
    const collections: Command[] = [
      ...(due.records.length > 0 ? [{ type: 'expire', ...due } as const] : []),
      ...(state.garbage.tombstoneCount > 0 ? [{ type: 'collectRange' } as const] : []),
      ...state.garbage.droppedStoreNumbers().map((store) => ({ type: 'collect', store }) as const),
      ...state.garbage.histories
        .storesDueForTrim(time, 0)
        .map((store) => ({ type: 'trimHistory', store, maxBytes: 0 }) as const),
    ]
    if (collections.length === 0) break
    assert(left > 0, `The garbage collection does not end: ${textOf(collections)}`)
    await machine.runAt(time, ...collections, ...collections, ...collections)
  }
}

// Tests which rows can be salvaged from a state whose files are corrupted at random places.

import { cp, readdir, readFile, rm, truncate, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Level } from 'level'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { findCorruptLog } from '../../../src/store/leveldb/level-files.ts'
import { recordKey } from '../../../src/store/rows/row-keys.ts'
import { copyState, type SalvageLoss, surveyState } from '../../../src/store/snapshots/salvage.ts'
import { seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { bootstrapRecord, keepingRowsInLog, set, TestStates } from '../../support/state-fixtures.ts'

const limits = { largeBytes: 600, fullBytes: 20_000 }
const testStates = new TestStates()
const model = new Map<string, string>()
let original = ''

/**
 * Compacts all tables now. Otherwise LevelDB would compact in the background, and a close could leave that
 * half done.
 */
async function mergeTables(directory: string): Promise<void> {
  const level = new Level(directory, { keyEncoding: 'buffer' })
  await level.open()
  await Reflect.get(level, 'compactRange').call(level, Buffer.of(0), Buffer.of(255))
  await level.close()
}

// Builds a state with a table, a log and some value files, each with live and replaced rows. The content of
// the files does not depend on timers.
beforeAll(async () => {
  const random = seeded(1)
  original = await testStates.directory()
  const open = async () =>
    testStates.open(keepingRowsInLog(await openLevel(original, limits)), { flushEveryMs: 3_600_000 })
  let machine = await open()
  for (let round = 0; round < 3; round++) {
    if (round === 2) await mergeTables(original)
    if (round > 0) machine = machine.on((await open()).state)
    for (let n = 0; n < 120; n++) {
      const key = `key-${Math.floor(random() * 200)}`
      const value = Array.from({ length: random() * 90 }, () => random().toString(36).slice(2, 12)).join('')
      await machine.run(set(key, value), set(`${n % 5}`, 'expires', { store: 'sessions' }))
      model.set(key, value)
      if (n % 20 === 0) await machine.state.flush()
    }
    await machine.state.close()
  }
})

afterAll(() => testStates[Symbol.asyncDispose]())

/**
 * Corrupts one file in a copy of the state, and salvages the copy. Every key must be correct, or be among the
 * reported losses.
 */
async function salvaged(name: string, injectFault: (path: string) => Promise<void>) {
  await using caseStates = new TestStates()
  const directory = await caseStates.directory()
  await cp(original, directory, { recursive: true })
  await injectFault(join(directory, name))
  const source = { disk: realDisk, directory, clock: realClock }
  const losses: SalvageLoss[] = []
  const survey = await surveyState(source, (loss) => losses.push(loss))
  if (survey === undefined) throw new Error(`Nothing is left without ${name}.`)
  const level = await openLevel(await caseStates.directory(), limits)
  await copyState(source, survey, level)
  const machine = await caseStates.open(level)
  let wrong = 0
  let keys = 0
  for (const [key, value] of model) {
    const found = await machine.text(key)
    if (found !== undefined) keys++
    if (found === value) continue
    wrong++
    const row = recordKey(1, Buffer.from(key)).toString('latin1')
    const covers = (loss: SalvageLoss) =>
      loss.type === 'row'
        ? loss.key.toString('latin1') === row
        : row >= (loss.from ?? row) && row <= (loss.to ?? row)
    expect(losses.some(covers), `${key} with harm to ${name}`).toBe(true)
  }
  if (survey.isComplete) expect(wrong).toBe(0)
  expect(machine.state.catalog.store('default')?.keys).toBe(keys)
  const { records } = await machine.state.garbage.findExpiredItems(
    bootstrapRecord.bootstrappedAt + 100_000,
    100,
  )
  expect(records).toHaveLength(machine.state.catalog.store('sessions')?.keys ?? 0)
  return {
    wrong,
    losses,
    isComplete: survey.isComplete,
    corruptLog: await findCorruptLog(realDisk, directory),
  }
}

async function files(ending: string): Promise<readonly string[]> {
  return (await readdir(original)).filter((name) => name.includes(ending))
}

it.each(['.ldb', '.log', '.values'])(
  'salvages all but a few keys after a bit flips in one file, and reports the losses: %s',
  async (ending) => {
    const random = seeded(2)
    const names = await files(ending)
    const outcomes = new Set<boolean>()
    for (let trial = 0; trial < 20; trial++) {
      const name = names[trial % names.length] ?? ''
      const { wrong, isComplete, corruptLog } = await salvaged(name, async (path) => {
        const bytes = await readFile(path)
        const at = Math.floor(random() * bytes.length)
        bytes.writeUInt8(bytes.readUInt8(at) ^ (1 << (trial % 8)), at)
        await writeFile(path, bytes)
      })
      expect(wrong, `trial ${trial}`).toBeLessThanOrEqual(ending === '.values' ? 1 : 20)
      expect(corruptLog).toBe(ending === '.log' ? name : undefined)
      outcomes.add(isComplete)
    }
    expect(outcomes).toEqual(new Set([true, false]))
  },
)

it('salvages the keys in the other files if a table or a value file is missing', async () => {
  for (const name of [...(await files('.ldb')), ...(await files('.values'))]) {
    expect((await salvaged(name, rm)).wrong).toBeLessThan(model.size / 2)
  }
})

it("salvages all keys if LevelDB's MANIFEST is missing, or if the last bytes of a table or of its log are cut off", async () => {
  for (const name of [...(await files('MANIFEST')), 'CURRENT'])
    expect((await salvaged(name, rm)).isComplete).toBe(true)
  const cut = async (path: string) => truncate(path, (await readFile(path)).length - 10)
  for (const name of await files('.ldb'))
    expect(await salvaged(name, cut)).toMatchObject({ isComplete: true, losses: [{ affectsLookups: true }] })
  for (const name of await files('.log'))
    expect(await salvaged(name, cut)).toMatchObject({ isComplete: true, corruptLog: undefined })
})

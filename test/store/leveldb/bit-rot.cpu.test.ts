// Bit rot in any file of a real LevelDB must be detected or harmless. A wrong state must never pass as
// intact.

import { cp, mkdtemp, open, readdir, rm, stat, truncate, unlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { Entry } from '../../../src/raft/types.ts'
import { openLevel as openWith } from '../../../src/store/apply/open.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { failureOf } from '../../../src/store/engine/failure.ts'
import { checkLevelFiles } from '../../../src/store/leveldb/level-files.ts'
import { StateCorruptError } from '../../../src/store/rows/record.ts'
import { xorshift } from '../../../src/testing/simulator/storage/memory-state.ts'
import {
  batch,
  bootstrapRecord,
  del,
  dump,
  entry,
  keepingRowsInLog,
  set,
  TestStates,
} from '../../support/state-fixtures.ts'

/** Entries that overwrite and delete the same keys repeatedly, with values that hardly compress. */
const entries: readonly Entry[] = Array.from({ length: 400 }, (_, n) => {
  const random = xorshift(n + 1)
  const value = Buffer.from(Array.from({ length: 20_000 }, () => 32 + Math.floor(random() * 64)))
  const commands = [
    [n * 2 + 1, set(`key-${Math.floor(random() * 300)}`, value)],
    [n * 2 + 2, del(`key-${Math.floor(random() * 300)}`)],
  ] as const
  return entry(n + 1, [batch(commands, { acked: Math.max(0, n * 2 - 30) })])
})
const large = { bootstrapRecord: { ...bootstrapRecord, valueBytes: 1 << 20 } }

describe.each([
  {
    place: 'in LevelDB alone',
    limits: { largeBytes: Number.POSITIVE_INFINITY, fullBytes: 1 },
    trials: 50,
    max: { kind: '.ldb', finding: 'found by recomputing' },
  },
  {
    place: 'in LevelDB and value files',
    limits: { largeBytes: 2048, fullBytes: 1_000_000 },
    trials: 25,
    max: { kind: '.values', finding: 'refused at open' },
  },
] as const)('corruption of a state that is stored $place', ({ limits, trials, max }) => {
  const openLevel = (directory: string) => openWith(directory, limits).then(keepingRowsInLog)

  /** The directory of an intact, closed LevelDB. Some of its data is in tables, and some only in its log. */
  let intactDirectory: string
  let expected: readonly string[]

  beforeAll(async () => {
    await using testStates = new TestStates()
    intactDirectory = await mkdtemp(join(tmpdir(), 'trivet-rot-'))
    // Each opening flushes the log to a table. There are at most three openings, because a fourth table would
    // cause a compaction.
    for (let at = 0; at < 380; at += 190) {
      const { state } = await testStates.open(await openLevel(intactDirectory), large)
      for (let from = at; from < at + 190; from += 19) {
        await state.apply(entries.slice(from, from + 19))
        await state.flush()
      }
      await state.close()
    }
    const last = await openLevel(intactDirectory)
    const { state } = await testStates.open(last, large)
    for (const one of entries.slice(380)) {
      await state.apply([one])
      await state.flush()
    }
    expected = await dump(last)
    await state.close()
    const names = await readdir(intactDirectory)
    expect(names.filter((name) => name.endsWith('.ldb')).length).toBeGreaterThan(1)
  })

  afterAll(() => rm(intactDirectory, { recursive: true }))

  type Finding = 'refused at open' | 'found by recomputing' | 'whole' | 'whole once the log was applied'

  /**
   * Corrupts a copy of the state with `tamper`, and returns how that was noticed. Fails if a corrupt state
   * passes as intact.
   */
  async function findingAfter(tamper: (directory: string) => Promise<void>): Promise<Finding> {
    await using testStates = new TestStates()
    const directory = await testStates.directory()
    await cp(intactDirectory, directory, { recursive: true })
    await tamper(directory)
    const files = await checkLevelFiles(realDisk, directory)
    const found = await findByRows(testStates, directory)
    // The rows may be intact although the files are not, but never the reverse. The exception is value files,
    // which are checked when the state is opened.
    if (files.type === 'intact')
      expect([
        'whole',
        'whole once the log was applied',
        ...(max.kind === '.values' ? [max.finding] : []),
      ]).toContain(found)
    return found
  }

  async function findByRows(testStates: TestStates, directory: string): Promise<Finding> {
    let opened: Awaited<ReturnType<typeof testStates.open>>
    const level = await openLevel(directory).catch((error: unknown) => error as Error)
    if (level instanceof Error) {
      expect(failureOf(level).type).not.toBe('broken')
      return 'refused at open'
    }
    try {
      opened = await testStates.open(level, large)
    } catch (error) {
      expect(failureOf(error as Error).type).not.toBe('broken')
      return 'refused at open'
    }
    const { state } = opened
    const before = state.lastApplied
    try {
      // Tables of pointers consist mostly of keys, and LevelDB aborts if it compacts a corrupt key. So the
      // tables are checked first, as in a scrub.
      await state.verifyRows({ checksTableFiles: max.kind === '.values' })
      await state.apply(entries.slice(before))
      await state.flush()
      expect(await dump(level)).toEqual(expected)
      await state.verifyRows()
    } catch (error) {
      expect(failureOf(error as Error).type).not.toBe('broken')
      expect(state.failure?.error).toBe(error)
      return 'found by recomputing'
    }
    return before === entries.length ? 'whole' : 'whole once the log was applied'
  }

  async function flip(path: string, bit: number): Promise<void> {
    await using handle = await open(path, 'r+')
    const byte = Buffer.alloc(1)
    await handle.read(byte, 0, 1, bit >> 3)
    byte[0] = (byte[0] ?? 0) ^ (1 << (bit & 7))
    await handle.write(byte, 0, 1, bit >> 3)
  }

  /** Every file of LevelDB with its size. */
  async function files(): Promise<readonly { readonly name: string; readonly size: number }[]> {
    const names = (await readdir(intactDirectory)).sort()
    return Promise.all(
      names.map(async (name) => ({ name, size: (await stat(join(intactDirectory, name))).size })),
    )
  }

  describe('a flipped bit', () => {
    it('detects a flipped bit anywhere in the files of LevelDB, unless it is harmless (rules 9, 29)', async () => {
      const all = await files()
      const total = all.reduce((sum, { size }) => sum + size, 0)
      const seen = new Map<Finding, number>()
      const random = xorshift(20_261_122)
      for (let trial = 0; trial < trials; trial++) {
        let at = Math.floor(random() * total)
        const hit = all.find(({ size }) => {
          at -= size
          return at < 0
        })
        if (hit === undefined) throw new Error(`Trial ${trial} hits no file`)
        const bit = (at + hit.size) * 8 + Math.floor(random() * 8)
        const finding = await findingAfter((directory) => flip(join(directory, hit.name), bit)).catch(
          (cause: unknown) => {
            throw new Error(`Trial ${trial}: bit ${bit} of ${hit.name}`, { cause })
          },
        )
        seen.set(finding, (seen.get(finding) ?? 0) + 1)
      }
      // The other flips hit the log, obsolete files, or this node's local rows.
      expect(seen.get(max.finding)).toBeGreaterThan(5)
    })

    it('detects a flipped bit in CURRENT or the MANIFEST, unless it is harmless', async () => {
      for (const { name, size } of await files()) {
        if (!/^(CURRENT|MANIFEST)/.test(name)) continue
        for (let n = 0; n < 16; n++) {
          await findingAfter((directory) =>
            flip(join(directory, name), Math.floor(((n + 0.5) / 16) * size * 8)),
          )
        }
      }
    })
  })

  describe('a file of LevelDB', () => {
    it.each([
      ['is missing', (path: string) => unlink(path)],
      ['is truncated', async (path: string) => truncate(path, Math.floor((await stat(path)).size / 2))],
      ['is empty', (path: string) => truncate(path, 0)],
    ])(
      'detects a missing or shortened LevelDB file, unless all rows are still correct: the file %s',
      async (_, tamper) => {
        const findings = new Map<string, Finding>()
        for (const { name } of await files()) {
          findings.set(name, await findingAfter((directory) => tamper(join(directory, name))))
        }
        const tables = [...findings].filter(([name]) => name.endsWith('.ldb')).map(([, finding]) => finding)
        expect(tables).not.toContain('whole')
      },
    )

    it("detects a file in which a block was overwritten with another file's bytes, unless all rows are still correct", async () => {
      const [from, to] = (await files()).filter(({ name }) => name.endsWith(max.kind))
      if (from === undefined || to === undefined) throw new Error('There are two files of this kind')
      const seen = new Set<Finding>()
      for (let n = 0; n < 10; n++) {
        const offset = Math.floor(((n + 0.5) / 10) * Math.min(from.size, to.size))
        const finding = await findingAfter(async (directory) => {
          await using source = await open(join(directory, from.name), 'r')
          await using target = await open(join(directory, to.name), 'r+')
          const block = Buffer.alloc(4096)
          await source.read(block, 0, block.length, offset)
          await target.write(block, 0, block.length, offset)
        })
        seen.add(finding)
      }
      expect(seen).toContain(max.finding)
    })
  })

  describe('corruption when the state is opened', () => {
    it('throws StateCorruptError for a missing table', async () => {
      await using testStates = new TestStates()
      const directory = await testStates.directory()
      await cp(intactDirectory, directory, { recursive: true })
      const table = (await files()).find(({ name }) => name.endsWith('.ldb'))
      await unlink(join(directory, table?.name ?? ''))
      await expect(openLevel(directory)).rejects.toThrow(StateCorruptError)
    })

    it('throws StateCorruptError, not a disk error, for a truncated table', async () => {
      for (const { name, size } of (await files()).filter((file) => file.name.endsWith('.ldb'))) {
        await using testStates = new TestStates()
        const directory = await testStates.directory()
        await cp(intactDirectory, directory, { recursive: true })
        await truncate(join(directory, name), Math.floor(size / 10))
        const error = await openLevel(directory)
          .then(async (level) => (await testStates.open(level, large)).state.verifyRows())
          .then(String, (failure: Error) => failure)
        expect(error, name).toBeInstanceOf(StateCorruptError)
      }
    })
  })
})

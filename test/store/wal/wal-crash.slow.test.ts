// Compares the write-ahead log with a model, under crashes and power losses at any disk call. The log must
// keep exactly the entries that it acknowledged, and everything that it recovered at open.

import { isDeepStrictEqual } from 'node:util'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { Configuration, Entry, HardState, Position } from '../../../src/raft/types.ts'
import { LogError, Wal } from '../../../src/store/wal/wal.ts'
import { MemoryDisk, seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'
import {
  bootstrapRecord,
  configurationOf,
  createLog,
  directory,
  openLog,
  readAll,
} from '../../support/wal-fixtures.ts'

const segmentBytes = 20_000

const numRuns = Number(process.env['TRIVET_WALKS'] ?? 300)

/** The plan for one append and the operation after it. The entries' content is drawn from the seed. */
type AppendPlan = {
  readonly count: number
  readonly back: number
  readonly size: number
  readonly vote: boolean
  /**
   * The operation after the append. `install here` installs a snapshot at an entry of the log, and
   * `install elsewhere` beyond the log's end.
   */
  readonly next: 'nothing' | 'compact' | 'install here' | 'install elsewhere' | 'confirmTail'
}

/** One run of the process: it opens the log, appends, and stops at a disk call or after its appends. */
type Incarnation = {
  readonly appends: readonly AppendPlan[]
  /**
   * The number of disk calls, counted from the opening, after which the process stops. If the run makes fewer
   * calls, the process stops or closes after its last append.
   */
  readonly stopAfter: number
  readonly end: 'crash' | 'power' | 'close'
  readonly keep: number
  /** The fraction of the acknowledged entries that LevelDB has applied by the end of the run. */
  readonly applied: number
}

const incarnation: fc.Arbitrary<Incarnation> = fc.record({
  appends: fc.array(
    fc.record({
      count: fc.oneof(fc.nat(4), fc.nat(30)),
      back: fc.oneof({ weight: 3, arbitrary: fc.constant(0) }, fc.nat(6)),
      size: fc.oneof({ weight: 8, arbitrary: fc.nat(2000) }, fc.nat(40_000)),
      vote: fc.boolean(),
      next: fc.oneof(
        { weight: 4, arbitrary: fc.constant('nothing' as const) },
        { weight: 3, arbitrary: fc.constant('compact' as const) },
        fc.constantFrom('install here' as const, 'install elsewhere' as const, 'confirmTail' as const),
      ),
    }),
    { maxLength: 6 },
  ),
  stopAfter: fc.oneof(fc.nat(16), fc.nat(60), fc.constant(10_000)),
  end: fc.constantFrom('crash', 'power', 'close'),
  keep: fc.constantFrom(0, 0.3, 0.7, 1),
  applied: fc.constantFrom(0, 0.5, 1),
})

type Base = Position & { readonly directory: string; readonly configuration: Configuration }

type Contents = {
  readonly base: Base
  /** The entries after the base. */
  readonly entries: readonly Entry[]
  readonly hardState: HardState
}

const initialContents: Contents = {
  base: { index: 0, term: 0, directory: 'state-0', configuration: bootstrapRecord.configuration },
  entries: [],
  hardState: { term: 0, votedFor: undefined },
}

/**
 * Models the contents that the log may have: everything acknowledged, and any prefix of an append in
 * progress.
 */
class Model {
  contents = initialContents
  inProgress: Contents | undefined
  /**
   * The position of the last compaction. It becomes the base once a new segment has begun, so both bases are
   * possible.
   */
  compacted: Base | undefined
  applied: Position = { index: 0, term: 0 }
  incarnation = 0
  directories = 0
  /**
   * The errors of background work. They are collected, because throwing would fail the whole test run instead
   * of this case.
   */
  readonly notices: Error[] = []

  get lastIndex(): number {
    return this.contents.entries.at(-1)?.index ?? this.contents.base.index
  }

  after({ entries, hardState }: { entries: readonly Entry[]; hardState: HardState | undefined }): Contents {
    const first = entries[0]?.index ?? this.lastIndex + 1
    return {
      base: this.contents.base,
      entries: [...this.contents.entries.filter((entry) => entry.index < first), ...entries],
      hardState: hardState ?? this.contents.hardState,
    }
  }

  /** Returns the base that a compaction up to this entry would create. */
  baseAt(entry: Entry): Base {
    const { base, entries } = this.contents
    const { index, term } = entry
    const configuration = entries.findLast((each) => each.type === 'configuration' && each.index <= index)
    const { directory } = base
    return {
      index,
      term,
      directory,
      configuration:
        configuration?.type === 'configuration' ? configuration.configuration : base.configuration,
    }
  }

  /**
   * Checks that a reopened log has one of the possible contents. The model then requires that content from
   * now on.
   */
  settle(found: Contents, firstInProgress: number): void {
    const { inProgress } = this
    const possible = [this.contents]
    if (inProgress !== undefined) {
      possible.push({ ...this.contents, hardState: inProgress.hardState })
      const last = inProgress.entries.at(-1)?.index ?? inProgress.base.index
      for (let to = Math.min(firstInProgress - 1, last); to <= last; to++) {
        possible.push({ ...inProgress, entries: inProgress.entries.filter((entry) => entry.index <= to) })
      }
    }
    const isPossible = possible.some((each) => this.#bases(each).some((wanted) => isSame(wanted, found)))
    if (!isPossible) {
      throw new Error(
        `acknowledged ${describeLog(this.contents)}, under way ${inProgress && describeLog(inProgress)}, ` +
          `compacted to ${this.compacted?.index}, found ${describeLog(found)}`,
      )
    }
    this.contents = found
    this.inProgress = undefined
    this.compacted = undefined
  }

  /** Returns these contents with each possible base. */
  #bases(contents: Contents): Contents[] {
    const { compacted } = this
    if (compacted === undefined || compacted.index <= contents.base.index) return [contents]
    return [contents, from(compacted, contents)]
  }

  /** Moves the model's base. */
  rebase(base: Base): void {
    this.contents = from(base, this.contents)
    if (base.index > this.applied.index) this.applied = { index: base.index, term: base.term }
  }
}

function from(base: Base, contents: Contents): Contents {
  return { ...contents, base, entries: contents.entries.filter((entry) => entry.index > base.index) }
}

function isSame(a: Contents, b: Contents): boolean {
  return (
    isDeepStrictEqual(a.base, b.base) &&
    a.entries.length === b.entries.length &&
    a.hardState.term === b.hardState.term &&
    a.hardState.votedFor === b.hardState.votedFor &&
    a.entries.every((entry, at) => isSameEntry(entry, b.entries[at]))
  )
}

function isSameEntry(a: Entry, b: Entry | undefined): boolean {
  if (b === undefined || a.index !== b.index || a.term !== b.term) return false
  if (a.type === 'commands') return b.type === 'commands' && Buffer.compare(a.data, b.data) === 0
  return JSON.stringify(a) === JSON.stringify(b)
}

function describeLog({ base, entries, hardState }: Contents): string {
  const list = entries.map((entry) => `${entry.index}:${entry.term}`).join(' ')
  return `${JSON.stringify(base)} ${list} (${JSON.stringify(hardState)})`
}

/** The contents of a log that was just opened. */
async function contentsOf(wal: Wal, maxBytes?: number): Promise<Contents> {
  const { hardState } = wal.recovered
  return { base: baseOf(wal), entries: await readAll(wal, maxBytes), hardState }
}

function baseOf({ base: { index, term, directory, configuration } }: Wal): Base {
  return { index, term, directory, configuration }
}

const stopped = Symbol('stopped')

/** Opens the log with an applied position that reaches the log's base, as a node ensures. */
async function reopen(disk: MemoryDisk, model: Model): Promise<Wal> {
  const base = (await Wal.peek({ disk, directory }))?.base
  const isAhead = base !== undefined && base.index > model.applied.index
  const applied = isAhead ? { index: base.index, term: base.term } : model.applied
  const wal = await openLog(disk, { applied, segmentBytes, onNotice: (error) => model.notices.push(error) })
  // Update the model only after opening, because until then a power loss may restore the previous base and
  // the previous state.
  model.applied = applied
  return wal
}

/** Runs a log through a series of process lifetimes. Throws if the log breaks a guarantee. */
async function runIncarnations(
  incarnations: readonly Incarnation[],
  options: { seed: number; syncs?: boolean },
): Promise<void> {
  const disk = new MemoryDisk(options)
  const random = seeded(options.seed + 1)
  await disk.makeDirectory('/data')
  await disk.syncDirectory('/')
  const model = new Model()
  let firstInProgress = 1
  await (await createLog(disk, { segmentBytes })).close()
  model.incarnation = 1
  for (const incarnation of incarnations) {
    const stop = disk.stopAfter(incarnation.stopAfter + 1).then((): typeof stopped => stopped)
    const wal = await Promise.race([stop, reopen(disk, model)])
    if (wal !== stopped) {
      expect(wal.recovered.incarnation).toBeGreaterThan(model.incarnation)
      model.incarnation = wal.recovered.incarnation
      const contents = await Promise.race([stop, contentsOf(wal, Math.floor(random() * 20_000))])
      // The recovered content must survive from now on, whether or not it was read. The next run checks that.
      if (contents !== stopped) model.settle(contents, firstInProgress)
      const under =
        contents === stopped ? undefined : await runAppends(wal, { incarnation, model, random, stop })
      if (under !== undefined) firstInProgress = under
      advanceApplied(model, { part: incarnation.applied, below: firstInProgress })
    }
    if (incarnation.end === 'power') disk.losePower({ keep: incarnation.keep })
    else disk.crash()
  }
  disk.losePower({ keep: 0 })
  model.settle(await contentsOf(await reopen(disk, model)), firstInProgress)
  disk.losePower({ keep: 0 })
  model.settle(await contentsOf(await reopen(disk, model)), 1)
  expect(model.notices).toEqual([])
}

type AppendRun = {
  incarnation: Incarnation
  model: Model
  random: () => number
  stop: Promise<typeof stopped>
}

/**
 * Runs the planned appends until the process stops. If it stops during an append, resolves to that append's
 * first index.
 */
async function runAppends(
  wal: Wal,
  { incarnation, model, random, stop }: AppendRun,
): Promise<number | undefined> {
  for (const plan of incarnation.appends) {
    const batch = drawAppend(plan, model, random)
    model.inProgress = model.after(batch)
    const first = batch.entries[0]?.index ?? model.lastIndex + 1
    if ((await Promise.race([stop, wal.append(batch)])) === stopped) return first
    model.contents = model.inProgress
    model.inProgress = undefined
    if (wal.base.index !== model.contents.base.index) {
      expect(baseOf(wal)).toEqual(model.compacted)
      model.rebase(baseOf(wal))
    }
    if ((await Promise.race([stop, runAfterAppend(wal, plan, model, random)])) === stopped)
      return model.lastIndex + 1
    const { entries } = model.contents
    if (model.lastIndex === wal.base.index) continue
    const from = wal.base.index + 1 + Math.floor(random() * (model.lastIndex - wal.base.index))
    const read = await Promise.race([stop, wal.read({ from, to: model.lastIndex, maxBytes: 5000 })])
    if (read === stopped) return undefined
    const start = entries.findIndex((entry) => entry.index === from)
    const wanted = entries.slice(start, start + read.length)
    expect(read.length).toBeGreaterThan(0)
    expect(read.every((entry, at) => isSameEntry(entry, wanted[at]))).toBe(true)
  }
  if (incarnation.end === 'close') await Promise.race([stop, wal.close()])
  return undefined
}

/** Runs the operation that the plan has after an append. */
async function runAfterAppend(
  wal: Wal,
  { next }: AppendPlan,
  model: Model,
  random: () => number,
): Promise<void> {
  const { entries, hardState } = model.contents
  const entry = entries[Math.floor(random() * entries.length)]
  switch (next) {
    case 'nothing':
      return
    case 'confirmTail':
      await wal.confirmTail()
      await wal.confirmTail()
      return
    case 'compact':
      if (entry === undefined || entry.index > model.applied.index) return
      wal.compact(entry)
      if (entry.index > (model.compacted?.index ?? 0)) model.compacted = model.baseAt(entry)
      return
    case 'install here':
    case 'install elsewhere': {
      model.directories += 1
      const directory = `state-${model.directories}`
      const elsewhere = { index: model.lastIndex + 1 + Math.floor(random() * 5), term: hardState.term }
      if (next === 'install here' && entry === undefined) return
      const base =
        next === 'install here' && entry !== undefined
          ? { ...model.baseAt(entry), directory }
          : { ...elsewhere, directory, configuration: configurationOf(directory) }
      model.inProgress = from(base, model.contents)
      await wal.install(base)
      model.inProgress = undefined
      model.compacted = undefined
      model.rebase(base)
      return
    }
    default:
      next satisfies never
  }
}

function drawAppend(plan: Omit<AppendPlan, 'next'>, model: Model, random: () => number) {
  const { hardState } = model.contents
  const { lastIndex } = model
  const settled = Math.max(model.applied.index, model.contents.base.index)
  const back = Math.max(0, Math.min(plan.back, lastIndex - settled))
  const start = lastIndex + 1 - (plan.count > 0 ? back : 0)
  const isNewTerm = back > 0 || plan.vote
  const term = hardState.term + (isNewTerm ? 1 : 0)
  const batch: Entry[] = []
  for (let index = start; index < start + plan.count; index++) {
    const kind = random()
    if (kind < 0.1) batch.push({ type: 'noop', index, term })
    else if (kind < 0.2)
      batch.push({ type: 'configuration', index, term, configuration: configurationOf(`n${index}`) })
    else
      batch.push({
        type: 'commands',
        index,
        term,
        data: Buffer.alloc(Math.floor(random() * plan.size), index),
      })
  }
  return {
    hardState: isNewTerm ? { term, votedFor: plan.vote ? 'v' : undefined } : undefined,
    entries: batch,
  }
}

/**
 * Advances the applied index. LevelDB may apply acknowledged entries, but none that an append in progress is
 * about to replace.
 */
function advanceApplied(model: Model, { part, below }: { part: number; below: number }): void {
  const { entries, base } = model.contents
  const safe = model.inProgress === undefined ? model.lastIndex : Math.min(model.lastIndex, below - 1)
  const index = Math.max(model.applied.index, base.index, Math.floor(safe * part))
  const term = entries.find((entry) => entry.index === index)?.term
  if (term !== undefined) model.applied = { index, term }
}

const incarnations = fc.array(incarnation, { minLength: 1, maxLength: 6 })

describe('a log under crashes', () => {
  it('keeps every acknowledged or recovered entry after a crash at any disk call (rule 1)', async () => {
    await fc.assert(
      fc.property(incarnations, fc.nat(1_000_000), (incarnations, seed) =>
        runIncarnations(incarnations, { seed }),
      ),
      { numRuns },
    )
  })

  it('shows that the crash test finds lost entries if the disk fakes its syncs (rule 1)', async () => {
    const outcome = fc.assert(
      fc.property(incarnations, fc.nat(1_000_000), (incarnations, seed) =>
        runIncarnations(incarnations, { seed, syncs: false }),
      ),
      { numRuns: 300, endOnFailure: true },
    )
    await expect(outcome).rejects.toThrow('Property failed')
  })
})

describe('a log with a flipped bit', () => {
  /** Writes a log across several restarts. Returns its contents, and its contents before the last append. */
  async function writeLog(seed: number, { sealed, compacted }: { sealed: boolean; compacted: boolean }) {
    const disk = new MemoryDisk({ seed })
    const random = seeded(seed)
    await disk.makeDirectory('/data')
    await disk.syncDirectory('/')
    const model = new Model()
    let wal = await createLog(disk, { segmentBytes })
    let before: Contents = model.contents
    for (let append = 0; append < 12; append++) {
      if (append % 5 === 4) {
        disk.crash()
        wal = await openLog(disk, { segmentBytes })
      }
      const settled = model.contents.entries.at(-4)
      if (compacted && settled !== undefined) {
        wal.compact(settled)
        model.applied = { index: settled.index, term: settled.term }
      }
      const plan = {
        count: 1 + Math.floor(random() * 4),
        back: append % 4 === 3 ? 2 : 0,
        size: 3000,
        vote: false,
      }
      const batch = drawAppend(plan, model, random)
      await wal.append(batch)
      before = model.contents
      model.contents = from(baseOf(wal), model.after(batch))
    }
    if (sealed) await wal.close()
    disk.crash()
    before = from(model.contents.base, before)
    return { disk, before, contents: model.contents }
  }

  it('never silently loses an entry to a flipped bit, except in a last append that could be a torn write', async () => {
    await fc.assert(
      fc.property(
        fc.nat(1_000_000),
        fc.nat(),
        fc.constantFrom('none', 'closed', 'applied'),
        fc.boolean(),
        async (seed, at, confirmation, compacted) => {
          const { disk, before, contents } = await writeLog(seed, {
            sealed: confirmation === 'closed',
            compacted,
          })
          const names = [...(await disk.list(directory))].sort()
          const path = `${directory}/${names[at % names.length]}`
          disk.flip(path, at % (disk.contents(path).length * 8))
          const last = contents.entries.at(-1)
          const applied = confirmation === 'applied' && last !== undefined ? last : contents.base
          let found: Contents
          try {
            const { index, term } = applied
            found = await contentsOf(await openLog(disk, { applied: { index, term }, segmentBytes }))
          } catch (error) {
            expect(error).toBeInstanceOf(LogError)
            expect(error).toMatchObject({ code: 'corrupt' })
            return
          }
          const accepted = confirmation === 'none' ? [contents, before] : [contents]
          expect(accepted.some((wanted) => isSame(wanted, found))).toBe(true)
        },
      ),
      { numRuns },
    )
  })

  it('never returns corrupt entries from an open log after a bit flip', async () => {
    let corrupted = 0
    await fc.assert(
      fc.property(fc.nat(1_000_000), fc.nat(), async (seed, at) => {
        const { disk, contents } = await writeLog(seed, { sealed: true, compacted: at % 2 === 0 })
        const wal = await openLog(disk, { segmentBytes })
        const names = [...(await disk.list(directory))].sort()
        const path = `${directory}/${names[at % names.length]}`
        disk.flip(path, at % (disk.contents(path).length * 8))
        try {
          const read = await readAll(wal)
          expect(read.every((entry, at) => isSameEntry(entry, contents.entries[at]))).toBe(true)
        } catch (error) {
          if (!(error instanceof LogError)) throw error
          corrupted += 1
        }
      }),
      { numRuns: Math.ceil(numRuns / 3) },
    )
    expect(corrupted).toBeGreaterThan(10)
  })
})

// Compares `Log` with a naive implementation, on histories that are possible in Raft: each leader continues a
// prefix of an earlier leader's log.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { entryBytes, Log } from '../../src/raft/log.ts'
import type { Entry } from '../../src/raft/types.ts'
import { configurationOf, RaftDisk } from './raft-node.ts'

type History = readonly Entry[]

const bootstrapRecord = configurationOf(['a', 'b', 'c'])

function emptyLog(cacheBytes = 1_000_000): Log {
  const recovered = new RaftDisk(bootstrapRecord, [], { term: 0, votedFor: undefined }).recover()
  return new Log(recovered, { cacheBytes })
}

function makeEntry(index: number, term: number, kind: number): Entry {
  if (kind === 0) return { type: 'noop', index, term }
  if (kind === 1)
    return { type: 'configuration', index, term, configuration: configurationOf([`m${index}`, `t${term}`]) }
  return { type: 'commands', index, term, data: new Uint8Array(kind) }
}

/**
 * The logs of the leaders of terms 1, 2, and so on. Each keeps a prefix of an earlier log and adds its own
 * entries.
 */
const histories: fc.Arbitrary<History[]> = fc
  .array(
    fc.record({ from: fc.nat(), keep: fc.nat(), kinds: fc.array(fc.nat(6), { minLength: 1, maxLength: 5 }) }),
    { minLength: 1, maxLength: 7 },
  )
  .map((recipes) => {
    const leaders: History[] = []
    for (const [at, { from, keep, kinds }] of recipes.entries()) {
      const parent = at === 0 ? [] : (leaders[from % at] ?? [])
      const kept = parent.slice(0, keep % (parent.length + 1))
      leaders.push([...kept, ...kinds.map((kind, place) => makeEntry(kept.length + place + 1, at + 1, kind))])
    }
    return leaders
  })

const termAt = (history: History, index: number): number | undefined =>
  index === 0 ? 0 : history[index - 1]?.term

/** The length of the common prefix of two histories. */
function shared(one: History, other: History): number {
  let index = 0
  while (index < one.length && one[index] === other[index]) index++
  return index
}

/** A literal implementation of AppendEntries steps 2 to 4 in figure 2 of the Raft paper. */
function naiveTake(
  history: History,
  prevIndex: number,
  prevTerm: number,
  entries: History,
): History | undefined {
  if (termAt(history, prevIndex) !== prevTerm) return undefined
  let result = history
  for (const entry of entries) {
    const present = termAt(result, entry.index)
    if (present !== undefined && present !== entry.term) result = result.slice(0, entry.index - 1)
    if (termAt(result, entry.index) === undefined) result = [...result, entry]
  }
  return result
}

/** The last position at or below `index` whose term is at or below `term`. */
function naiveHint(history: History, index: number, term: number): { index: number; term: number } {
  for (let at = Math.min(index, history.length); at > 0; at--) {
    const found = termAt(history, at) ?? 0
    if (found <= term) return { index: at, term: found }
  }
  return { index: 0, term: 0 }
}

function bytesOf(entries: History): number {
  return entries.reduce((sum, entry) => sum + entryBytes(entry), 0)
}

function mustEqual(log: Log, history: History): void {
  expect(log.lastIndex).toBe(history.length)
  expect(log.lastTerm).toBe(termAt(history, history.length))
  for (let index = 0; index <= history.length + 1; index++)
    expect(log.term(index)).toBe(termAt(history, index))
  const configurations = history.filter((entry) => entry.type === 'configuration').map(({ index }) => index)
  expect(log.configurations.map(({ index }) => index)).toEqual([0, ...configurations])
}

/** Random messages of a leader, interleaved with steps of the disk and the state machine. */
const messages = fc.array(
  fc.record({
    advance: fc.boolean(),
    prev: fc.nat(),
    count: fc.nat(6),
    save: fc.boolean(),
    saved: fc.boolean(),
    apply: fc.boolean(),
    commit: fc.nat(),
  }),
  { maxLength: 40 },
)

describe('the log', () => {
  it('the log behaves like a simple reference log under random appends, saves, commits and applies', async () => {
    await fc.assert(
      fc.property(histories, messages, fc.constantFrom(0, 100, 1_000_000), (leaders, steps, cacheBytes) => {
        const log = emptyLog(cacheBytes)
        const disk = new RaftDisk(bootstrapRecord, [], { term: 0, votedFor: undefined })
        let history: History = []
        let saving: History = []
        let leading = 0
        for (const step of steps) {
          if (step.advance) leading = Math.min(leading + 1, leaders.length - 1)
          const leader = leaders[leading] ?? []
          const prevIndex = step.prev % (leader.length + 1)
          const prevTerm = termAt(leader, prevIndex) ?? 0
          const entries = leader.slice(prevIndex, prevIndex + step.count)
          const expected = naiveTake(history, prevIndex, prevTerm, entries)
          const hint = log.appendFromLeader(prevIndex, prevTerm, entries)
          if (expected === undefined) expect(hint).toEqual(naiveHint(history, prevIndex, prevTerm))
          else {
            expect(hint).toBeUndefined()
            history = expected
          }
          // Commit only entries that every later leader has too, as Raft guarantees.
          const safe = leaders
            .slice(leading)
            .reduce((min, other) => Math.min(min, shared(history, other)), history.length)
          log.commit(step.commit % (safe + 1))
          if (step.save && saving.length === 0) saving = log.takeUnsavedEntries()
          const last = saving.at(-1)
          if (step.saved && last !== undefined) {
            disk.write({ type: 'save', hardState: undefined, entries: saving })
            log.markSaved(last)
            saving = []
          }
          if (step.apply) {
            const onDisk = disk.entries.slice(log.appliedIndex, log.applicableIndex).slice(0, 1)
            const applicable = log.entriesToApply(60) ?? onDisk
            expect(applicable).toEqual(history.slice(log.appliedIndex, log.appliedIndex + applicable.length))
            const end = applicable.at(-1)
            if (end !== undefined) log.markApplied(end.index)
          }
          mustEqual(log, history)
          // Evicted entries count too. Otherwise nothing would bound the unapplied log of a slow cluster.
          expect(log.unappliedBytes).toBe(bytesOf(history.slice(log.appliedIndex)))
          expect(disk.term(log.savedIndex)).toBe(log.term(log.savedIndex))
          expect(log.appliedIndex).toBeLessThanOrEqual(Math.min(log.commitIndex, log.savedIndex))
        }
      }),
    )
  })

  it('hands out each new entry for saving once, and hands out a replacement when a leader overwrites that entry', () => {
    const log = emptyLog()
    const first = [makeEntry(1, 1, 3), makeEntry(2, 1, 3)]
    log.appendFromLeader(0, 0, first)
    expect(log.takeUnsavedEntries()).toEqual(first)
    expect(log.takeUnsavedEntries()).toEqual([])
    const replacement = [makeEntry(2, 2, 3)]
    log.appendFromLeader(1, 1, replacement)
    expect(log.takeUnsavedEntries()).toEqual(replacement)
    log.markSaved({ index: 2, term: 1 })
    expect(log.savedIndex).toBe(0)
    log.markSaved({ index: 2, term: 2 })
    expect(log.savedIndex).toBe(2)
  })

  it("finds where a follower's log diverges from the leader's with about one rejected append per conflicting term", async () => {
    await fc.assert(
      fc.property(histories, fc.nat(), fc.nat(), (leaders, one, other) => {
        const mine = leaders[one % leaders.length] ?? []
        const theirs = leaders[other % leaders.length] ?? []
        const leader = emptyLog()
        leader.append(mine)
        const follower = emptyLog()
        follower.append(theirs)
        const common = shared(mine, theirs)
        const terms = (history: History) => new Set(history.slice(common).map(({ term }) => term)).size
        let prevIndex = mine.length
        let rejections = 0
        for (;;) {
          expect(prevIndex).toBeGreaterThanOrEqual(common)
          const hint = follower.appendFromLeader(prevIndex, leader.term(prevIndex) ?? 0, [])
          if (hint === undefined) break
          rejections++
          const next = leader.lastPossibleMatch(hint)
          expect(next).toBeLessThan(prevIndex)
          prevIndex = next
        }
        expect(prevIndex).toBe(common)
        expect(rejections).toBeLessThanOrEqual(Math.min(terms(mine), terms(theirs)) + 1)
      }),
    )
  })

  it('returns as many cached entries as fit in the requested bytes, and always at least one entry', async () => {
    await fc.assert(
      fc.property(
        fc.array(fc.nat(90), { minLength: 1, maxLength: 30 }),
        fc.nat(200),
        fc.nat(300),
        (sizes, bound, cacheBytes) => {
          const log = emptyLog(cacheBytes)
          const entries = sizes.map(
            (size, at): Entry => ({ type: 'commands', index: at + 1, term: 1, data: new Uint8Array(size) }),
          )
          log.append(entries)
          log.takeUnsavedEntries()
          log.markSaved({ index: entries.length, term: 1 })
          log.commit(entries.length)
          while (log.appliedIndex < log.applicableIndex) {
            log.markApplied(log.entriesToApply(bound)?.at(-1)?.index ?? log.appliedIndex + 1)
          }
          expect(log.cachedBytes).toBeLessThanOrEqual(cacheBytes)
          for (const [at, entry] of entries.entries()) {
            const slice = log.slice(at + 1, bound)
            if (slice === undefined) continue
            expect(slice[0]).toBe(entry)
            expect(slice).toEqual(entries.slice(at, at + slice.length))
            if (slice.length > 1) expect(bytesOf(slice)).toBeLessThanOrEqual(bound)
            if (at + slice.length < entries.length)
              expect(bytesOf(entries.slice(at, at + slice.length + 1))).toBeGreaterThan(bound)
          }
        },
      ),
    )
  })

  it('refuses to replace a committed entry', () => {
    const log = emptyLog()
    log.appendFromLeader(0, 0, [makeEntry(1, 1, 3)])
    log.commit(1)
    expect(() => log.appendFromLeader(0, 0, [makeEntry(1, 2, 3)])).toThrow(
      'committed entries are never replaced',
    )
  })

  it('detects that a given index and term conflict with a committed entry, even if that entry was compacted', () => {
    const log = emptyLog()
    log.append([1, 2, 2, 3, 3].map((term, at) => makeEntry(at + 1, term, 0)))
    log.takeUnsavedEntries()
    log.markSaved({ index: 5, term: 3 })
    log.commit(4)
    log.markApplied(3)
    log.compact(3)
    const contradicting = (term: number) =>
      [1, 2, 3, 4, 5].filter((index) => log.isContradictedBy({ index, term }))
    expect([2, 3, 4].map(contradicting)).toEqual([[4], [1, 2, 3], [1, 2, 3, 4]])
  })

  it('recovers the same log after a restart', async () => {
    await fc.assert(
      fc.property(histories, (leaders) => {
        const history = leaders.at(-1) ?? []
        const disk = new RaftDisk(bootstrapRecord, history, { term: 9, votedFor: undefined })
        const log = new Log(disk.recover(), { cacheBytes: 100 })
        mustEqual(log, history)
        expect([log.savedIndex, log.commitIndex, log.takeUnsavedEntries()]).toEqual([history.length, 0, []])
      }),
    )
  })
})

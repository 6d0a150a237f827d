// Applies a recorded log on another member, and finds the first difference from the recorded results.

import assert from 'node:assert/strict'
import type { Entry } from '../../../src/raft/types.ts'
import type { ChangeEvent } from '../../../src/store/model/change.ts'
import type { AppliedCommand } from '../../../src/store/model/outcomes.ts'
import type { Random } from '../../../src/testing/simulator/random.ts'
import { keysOfScenarios } from './commands.ts'
import { type Observation, type RecordedLog, type SeenEvent, seenEventOf } from './log.ts'
import type { Member } from './member.ts'
import { concurrentReads, eventsIn, firstDifference, resultOf, textOf, viewOf } from './view.ts'

type ComparisonOptions = {
  readonly member: Member
  readonly recorded: RecordedLog
  readonly log: readonly Entry[]
  readonly random: Random
  /**
   * Whether the member must have the same rows. If false, only the results that clients can see must be
   * equal.
   */
  readonly isExact: boolean
}

const readKeys = keysOfScenarios.filter((_, at) => at % 3 === 0).map((key) => Buffer.from(key))

/** Replays the log on a member. Rejects with a description of the first difference. */
export async function compare(options: ComparisonOptions): Promise<void> {
  const { member, log } = options
  const comparison = new Comparison(options)
  await member.open()
  try {
    while (member.state.lastApplied < log.length) await comparison.step()
    await member.state.flush()
    // The digest is only a running sum, so this call also checks it against the actual rows.
    await member.state.verifyRows()
    comparison.checkDigest()
  } finally {
    await member.close()
  }
}

function expectSame(expected: string | undefined, found: string | undefined, what: string): void {
  if (expected !== found) assert.fail(`${what}: ${firstDifference(expected, found)}`)
}

class Comparison {
  readonly #options: ComparisonOptions
  readonly #hasTouches: boolean

  constructor(options: ComparisonOptions) {
    this.#options = options
    this.#hasTouches = textOf(options.recorded.observations.map(({ applied }) => applied)).includes('touched')
  }

  async step(): Promise<void> {
    const { member, recorded, log, random } = this.#options
    const from = member.state.lastApplied
    const viewAt = recorded.observations.findIndex(({ view }, index) => index > from && view !== undefined)
    const to = Math.min(viewAt < 0 ? log.length : viewAt, from + random.pick([1, 1, 2, 5, 100]))
    if (!member.isReleased) await this.#readAhead(from)
    const hasLostPower = await member.mayLosePower(() => this.#apply(from, to))
    if (!hasLostPower && (to === log.length || random.happens(0.4))) await this.#checkView()
    const hasChanged = hasLostPower || (await member.disturb())
    if (!hasChanged) return
    this.checkDigest()
    if (random.happens(0.5))
      await this.#checkConcurrentRead(member.state.lastApplied, member.state.lastApplied)
  }

  /**
   * Reads the ranges of upcoming deletes ahead. Other commands then change the ranges before the deletes
   * arrive, often during the read.
   */
  async #readAhead(from: number): Promise<void> {
    const { member, recorded, random } = this.#options
    const { costs } = member.state
    const rangesIn = (entries: RecordedLog['entries']) =>
      entries.flatMap(({ commands }) => commands.map(([, command]) => costs.rangesOf(command)))
    for (const ranges of rangesIn(recorded.entries.slice(from, from + 6))) {
      if (ranges.length === 0 || random.happens(0.6)) continue
      // Unrelated ranges imitate a branch that is not taken. They use up the limit, so the read often ends
      // within a range that may be deleted.
      const others = random.happens(0.5) ? random.shuffled(rangesIn(recorded.entries).flat()).slice(0, 2) : []
      const read = costs.readAhead([...others, ...ranges])
      if (random.happens(0.5)) await read
    }
  }

  checkDigest(): void {
    const { member, recorded, isExact } = this.#options
    const { digest, timedDigest = digest, periodicDigest } = member.state
    if (!isExact) return
    expectSame(
      recorded.observations[digest.index]?.digest,
      digest.digest,
      `the digest at entry ${digest.index}`,
    )
    // Members compare a timed digest with the digest of another member's batch.
    expectSame(
      recorded.observations[timedDigest.index]?.digest,
      timedDigest.digest,
      `the timed digest at entry ${timedDigest.index}`,
    )
    const { periodicDigest: expected } = this.#observation(member.state.lastApplied)
    if (!member.isReleased || expected?.index === periodicDigest?.index)
      expectSame(
        textOf(expected),
        textOf(periodicDigest),
        `the periodic digest at entry ${member.state.lastApplied}`,
      )
  }

  /** Applies a part of the log while clients read concurrently. The reads also fill the cache. */
  async #apply(from: number, to: number): Promise<void> {
    const { member, recorded, log, random } = this.#options
    const { state } = member
    const events: SeenEvent[] = []
    const changed = (some: readonly ChangeEvent[]) => events.push(...some.map(seenEventOf))
    const unfollow = random.happens(0.5) ? state.follow({ onChanges: changed }) : undefined
    const hasPurge = recorded.entries
      .slice(from, to)
      .some(({ commands }) => commands.some(([, { type }]) => type === 'purgeHistory'))
    const reads = [
      () => this.#checkKeys(),
      () => this.#checkKeys(),
      () => this.#checkConcurrentRead(from, to),
      ...(random.happens(0.3) && !hasPurge ? [await this.#preparePastRead()] : []),
    ].filter(() => random.happens(0.25))
    const [applied] = await Promise.all([
      state.apply(log.slice(from, to)),
      ...reads.map((read) => member.wait(0).then(async () => void (await read()))),
    ])
    const observations = recorded.observations.slice(from + 1, to + 1)
    this.#checkOutcomes(
      observations.flatMap((observation) => observation.applied),
      applied,
    )
    if (unfollow === undefined) return
    unfollow()
    expectSame(
      textOf(observations.flatMap((observation) => observation.events)),
      textOf(events),
      `the events of ${from + 1} to ${to}`,
    )
  }

  #checkOutcomes(expected: readonly AppliedCommand[], found: readonly AppliedCommand[]): void {
    for (const [at, one] of expected.entries()) {
      const { commands = [] } = this.#options.recorded.entries[one.index - 1] ?? {}
      const [, command] = commands.find(([number]) => number === one.id.number) ?? []
      expectSame(
        this.#withoutExpectedDifferences(textOf(one)),
        // A released version calls the incarnation in a command's id `boot`.
        this.#withoutExpectedDifferences(textOf(found[at]).replace('id:{boot:', 'id:{incarnation:')),
        `the ${command?.type} in entry ${one.index}`,
      )
    }
    assert.equal(found.length, expected.length, 'the number of outcomes')
  }

  /** Removes the parts of a result that are expected to differ between the two members. */
  #withoutExpectedDifferences(text = ''): string {
    const { member, isExact } = this.#options
    if (isExact) return text
    // Purge counts may differ. A hidden value from before the start of its history never enters the history,
    // so no purge counts it.
    const uncounted = text.replace(/purged:\d+/g, '')
    // Before command version 9 a refused mint does not name its field.
    return member.isReleased ? uncounted.replace('field:grants,', '') : uncounted
  }

  /**
   * Checks that a read sees every change from before it began, and misses no key that has not changed since.
   */
  async #checkKeys(): Promise<void> {
    const { member, recorded, random } = this.#options
    const { state } = member
    const store = state.catalog.store('default')?.number
    const startRevision = state.revision
    const keys = random.shuffled(readKeys).slice(0, random.pick([1, 8]))
    const items = await (random.happens(0.5)
      ? state.reads.getAll('default', keys)
      : Promise.all(keys.map((key) => state.reads.get('default', key))))
    if (state.catalog.store('default')?.number !== store) return
    const events = recorded.observations
      .flatMap((observation) => observation.events)
      .filter((event) => event.store === store)
    for (const [at, item] of items.entries()) {
      const key = textOf(keys[at])
      const own = events.filter((event) => event.key === key)
      const last = own.findLast(({ revision }) => revision <= startRevision)
      const isStale = item !== undefined && item.revision < (last?.revision ?? 0)
      const isLost = item === undefined && last?.type === 'set' && last.isPermanent && last === own.at(-1)
      // A missing key is allowed in a log with touches, because a touch may have given the key a TTL without
      // an event.
      assert(!isStale && !(isLost && !this.#hasTouches), `${key} is ${textOf(item)} after ${last?.text}`)
    }
  }

  async #checkConcurrentRead(from: number, to: number): Promise<void> {
    const { member, recorded } = this.#options
    const { state } = member
    const found = await resultOf(() => concurrentReads[recorded.concurrentRead](state))
    // A listing may see a part of an entry. `listings.ts` checks those pages and streams.
    if (from < to && recorded.concurrentRead !== 'backup') return
    const allowed = recorded.observations.slice(from, to + 1).map(({ concurrentRead }) => concurrentRead)
    // A read may also fail with `no-such-store`, because a restore can replace the store during the read.
    const applied = recorded.observations
      .slice(from + 1, to + 1)
      .flatMap((observation) => observation.applied)
    if (applied.some(({ outcome }) => outcome.type === 'restored')) allowed.unshift('refused: no-such-store')
    if (!allowed.includes(found))
      expectSame(allowed.at(-1), found, `the ${recorded.concurrentRead} between ${from} and ${to}`)
  }

  /**
   * Returns a check that a past listing stays the same during later entries. Those entries may trim the
   * history, but only a purge can change it.
   */
  async #preparePastRead(): Promise<() => Promise<void>> {
    const { state } = this.#options.member
    const at = { revision: Math.max(0, state.revision - this.#options.random.below(3)) }
    const query = { type: 'list', store: 'default', at, limit: 1000, maxBytes: 2 ** 20 } as const
    // The expiry is not compared, because a touch may change it without a new revision.
    const read = () =>
      resultOf(async () =>
        (await state.reads.readHistory(query)).items.map((item) => ({ ...item, expires: 0, leased: 0 })),
      )
    const before = await read()
    return async () => {
      const found = await read()
      if (!found.startsWith('refused') && !before.startsWith('refused'))
        expectSame(before, found, `the listing at revision ${at.revision} during later entries`)
    }
  }

  async #checkView(): Promise<void> {
    const { member, isExact } = this.#options
    const index = member.state.lastApplied
    const { view } = this.#observation(index)
    if (view === undefined) return
    // Queries by token are skipped for a released version, because before command version 9 a history does
    // not record a token's minters.
    const isCorrected = (name: string) => member.isReleased && !isExact && name.includes('by:')
    for (const [name, found] of await viewOf(member.state, isExact))
      if (!isCorrected(name))
        expectSame(
          this.#withoutExpectedDifferences(view.get(name)),
          this.#withoutExpectedDifferences(found),
          `${name} after entry ${index}`,
        )
    await this.#checkWatchLog()
  }

  /**
   * Compares the watch log with the recorded events. Only the part that this member still has is compared,
   * because members keep different amounts.
   */
  async #checkWatchLog(): Promise<void> {
    const { member, recorded } = this.#options
    const { state } = member
    const store = state.catalog.store('default')?.number ?? 0
    const { since, pages } = await state.reads.openWatchLog(store)
    const query = { store, after: { revision: since }, matches: () => true, values: true }
    const found = await eventsIn(pages(query)).catch((error: Error) => {
      // `compacted` is allowed if the watch log left a value to the store's history, and the history has
      // since lost it.
      if (
        Reflect.get(error, 'code') === 'compacted' &&
        recorded.observations.some(({ hasHistory }) => hasHistory)
      )
        return undefined
      throw error
    })
    const expected = recorded.observations
      .slice(0, state.lastApplied + 1)
      .flatMap(({ events }) => events.filter((event) => event.store === store && event.revision > since))
    if (found !== undefined)
      expectSame(
        textOf(expected),
        textOf(found.map(seenEventOf)),
        `the watch log after entry ${state.lastApplied}`,
      )
  }

  #observation(index: number): Observation {
    const observation = this.#options.recorded.observations[index]
    assert(observation !== undefined)
    return observation
  }
}

// Runs the SDK's features in pairs on the same keys, through each network route and each disruptive event.
//
// The run compares what the clients saw with the sequence of states in the store's history:
//
// - A write happens exactly once, or reports that it did not happen. This also holds if its caller aborts it.
// - A write changes only its own field. A transaction changes all its keys at one revision.
// - A read sees every acknowledged write. A mirror and a watch show exactly the state of their revision, and
//   catch up.
// - A lock has one holder, its fencing tokens grow, and its fence stops a write after the release.
// - A leased key exists until the lease's signal aborts.
// - A call fails only during the event, with a code that `events.ts` allows for that event.
// - After the event every feature works again, and `close` leaves no key.

import { afterAll, expect, it } from 'vitest'
import { delayOf, drawOf, partNames, rounds, runSeed, seedsPerRound } from './run.ts'

const firstSeed = Number(process.env['TRIVET_SEED'] ?? 1)
const count = Number(
  process.env['TRIVET_SEEDS'] ?? (process.env['TRIVET_SEED'] === undefined ? seedsPerRound : 1),
)

/** For each pair, the routes and events with which it has passed. */
const reached = new Map<string, Set<string>>()

const seeds = Array.from({ length: count }, (_, n) => firstSeed + n)

it.each(seeds.map((seed) => [seed, Number(process.env['TRIVET_DELAY_MS'] ?? delayOf(seed))] as const))(
  'two SDK features that are used together stay correct while the cluster is disrupted: seed %i, delay %i ms',
  async (seed, delayMs) => {
    expect((await runSeed(seed, delayMs)).join('\n')).toBe('')
    const { event, draws } = drawOf(seed)
    for (const { first, second, route } of draws) {
      const pair = `${first} ${second}`
      reached.set(pair, (reached.get(pair) ?? new Set()).add(`${route}, ${event}`))
    }
  },
)

it('the seeds together cover every combination of two SDK features, a network route and a disruption', () => {
  const drawn = Array.from({ length: seedsPerRound * rounds }, (_, n) => drawOf(n + 1))
  const all = drawn.flatMap(({ event, draws }) => draws.map((draw) => JSON.stringify({ ...draw, event })))
  expect(new Set(all).size).toBe(45 * 3 * 5)
})

afterAll(() => {
  const row = (cells: readonly unknown[]) => cells.map((cell) => String(cell).padStart(9)).join('')
  const rows = partNames.map((first, at) =>
    row([
      first,
      ...partNames.map((second, n) => (n < at ? '' : (reached.get(`${first} ${second}`)?.size ?? 0))),
    ]),
  )
  const title = 'Of the 15 combinations of route and event, each pair has passed:'
  process.stdout.write(`${[title, row(['', ...partNames]), ...rows].join('\n')}\n`)
})

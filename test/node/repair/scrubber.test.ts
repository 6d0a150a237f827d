// Tests when a scrub starts, and what it checks. `state-supervisor.slow.test.ts` tests a scrub in a complete node.

import { expect, it, vi } from 'vitest'
import { Scrubber } from '../../../src/node/repair/scrubber.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'

type Options = ConstructorParameters<typeof Scrubber>[0]

it('starts no second scrub while the first scrub is still reading', () => {
  let now = 0
  let scrubCount = 0
  const options = { clock: { monotonic: (): number => now }, environment: { random: (): number => 0 } }
  const scrubber = new Scrubber(options as unknown as Options)
  const verifyRows = (): Promise<never> => {
    scrubCount += 1
    return new Promise(() => undefined)
  }
  for (now of [0, 86_400_000, 86_401_000]) scrubber.tick({ verifyRows } as unknown as StateMachine)
  expect(scrubCount).toBe(1)
})

it("checks LevelDB's table files too, because a scan of the rows misses a corrupt Bloom filter", () => {
  let now = 0
  const options = { clock: { monotonic: (): number => now }, environment: { random: (): number => 0 } }
  const scrubber = new Scrubber(options as unknown as Options)
  const verifyRows = vi.fn<StateMachine['verifyRows']>(() => new Promise(() => undefined))
  for (now of [0, 86_400_000]) scrubber.tick({ verifyRows } as unknown as StateMachine)
  expect(verifyRows.mock.calls[0]?.[0]?.checksTableFiles).toBe(true)
})

// `npm run replay`: the replay test over many seeds. With `--release COMMIT` the other member is that released version.

import { resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { checkOutRelease } from '../released/release.ts'
import { limitNames } from './limits.ts'
import { replay, replayOnRelease } from './replay.ts'

/** With at least this many seeds, a limit that no log has crossed counts as a failure. */
const enoughSeeds = 1000

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '500' },
    first: { type: 'string', default: '1' },
    release: { type: 'string' },
  },
})
const [first, seeds] = [Number(values.first), Number(values.seeds)]
await using release = values.release === undefined ? undefined : await checkOutRelease(values.release)
const released =
  release && (await import(pathToFileURL(resolve(release.main, '../../store/state-machine.ts')).href))
// Up to fb09df3 a state machine has the methods of `copies` itself.
if (released && !('copies' in released.StateMachine.prototype))
  Object.defineProperty(released.StateMachine.prototype, 'copies', {
    get() {
      return this
    },
  })
const run = (seed: number) => (released ? replayOnRelease(seed, released.StateMachine) : replay(seed))
const counts = new Map<string, number>()
const uncrossed = new Set(released ? [] : limitNames)
let failed = 0
for (let seed = first; seed < first + seeds; seed++) {
  const { difference, outcomes, crosses } = await run(seed).catch((error: Error) => ({
    difference: error.stack,
    outcomes: [],
    crosses: undefined,
  }))
  for (const limit of uncrossed) if (await crosses?.(limit)) uncrossed.delete(limit)
  for (const outcome of outcomes) counts.set(outcome, (counts.get(outcome) ?? 0) + 1)
  if (difference === undefined) continue
  failed += 1
  process.stdout.write(`seed ${seed}: ${difference}\n`)
}
const sorted = [...counts].sort(([, left], [, right]) => right - left)
process.stdout.write(`outcomes: ${sorted.map(([outcome, count]) => `${count} ${outcome}`).join(', ')}\n`)
if (!released)
  process.stdout.write(
    `limits never crossed: ${[...uncrossed].join(', ') || 'none'} of ${limitNames.length}\n`,
  )
process.stdout.write(`${seeds - failed} of ${seeds} seeds agree\n`)
process.exitCode = failed > 0 || (seeds >= enoughSeeds && uncrossed.size > 0) ? 1 : 0

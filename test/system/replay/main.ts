// `npm run replay`: runs the replay test over many seeds. With `--release VERSION`, the second member runs
// that released version.
//
// With an even seed, both sides use the release's rules, and their digests must be equal. With an odd seed,
// today's code uses the newest rules, and clients must see no difference.

import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { encodeBootstrapRecord } from '../../../src/store/model/bootstrap-record.ts'
import { featureVersions } from '../../../src/store/model/features.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'
import { checkOutRelease } from '../../compatibility/release.ts'
import { limitNames } from './limits.ts'
import { type Release, replay, replayOnRelease } from './replay.ts'

/** With at least this many seeds, the run fails if some limit was not reached by any log. */
const enoughSeeds = 1000

/** The members of a released state machine's `upkeep` that the replay uses. */
type ReleasedGarbageFinder = {
  readonly due: StateMachine['garbage']['findExpiredItems']
  readonly dropped: StateMachine['garbage']['droppedStoreNumbers']
  readonly tombstones: number
}

/** Lets a released state machine, up to 0.4.0, work with the current names of methods and options. */
function translateNames(Machine: typeof StateMachine): void {
  const alias = (releasedName: string): PropertyDescriptor => ({
    get(this: object) {
      return Reflect.get(this, releasedName)
    },
  })
  Object.defineProperties(Machine.prototype, {
    garbage: {
      get(this: { readonly upkeep: ReleasedGarbageFinder }) {
        const { upkeep } = this
        return {
          findExpiredItems: upkeep.due.bind(upkeep),
          droppedStoreNumbers: upkeep.dropped.bind(upkeep),
          tombstoneCount: upkeep.tombstones,
        }
      },
    },
    periodicDigest: alias('digestAt'),
    verifyRows: alias('recompute'),
  })
  const { follow } = Machine.prototype
  Machine.prototype.follow = function (this: StateMachine, listener) {
    const releasedListener = { ...listener, changed: listener.onChanges, watches: listener.isWatchingStore }
    return follow.call(this, releasedListener)
  }
  const open = Machine.open.bind(Machine)
  Machine.open = (options) => {
    const { level, limits = formatLimits } = options
    const releasedLimits = { ...limits, checkpointEvery: limits.digestInterval }
    Object.assign(level, { freeze: () => level.createCheckpoint() })
    const releasedRecord = { founding: encodeBootstrapRecord(options.bootstrapRecord) }
    return open({ ...options, ...releasedRecord, limits: releasedLimits })
  }
}

async function load(main: string): Promise<Release> {
  const fromStore = (path: string) => import(pathToFileURL(resolve(main, '../../store', path)).href)
  const { StateMachine: Machine } = await fromStore('state-machine.ts')
  if (existsSync(resolve(main, '../../store/garbage-finder.ts')))
    return { Machine, version: (await fromStore('model/features.ts')).commandVersion }
  translateNames(Machine)
  // From 0.4.0 on, a state machine has the parts `reads`, `catalog` and `upkeep`.
  if (existsSync(resolve(main, '../../store/upkeep.ts')))
    return { Machine, version: (await fromStore('model/features.ts')).commandVersion }
  // An earlier state machine has the methods of these parts itself, so each part is an alias for the machine.
  const selfAlias = {
    get(this: unknown) {
      return this
    },
  }
  Object.defineProperties(Machine.prototype, { reads: selfAlias, catalog: selfAlias, upkeep: selfAlias })
  // Up to 0.2.0 a state machine has the methods of `copies` itself, and there is no table of features.
  if ('copies' in Machine.prototype)
    return { Machine, version: (await fromStore('model/features.ts')).commandVersion }
  Object.defineProperty(Machine.prototype, 'copies', selfAlias)
  return { Machine, version: featureVersions.versionedRules }
}

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '500' },
    first: { type: 'string', default: '1' },
    release: { type: 'string' },
  },
})
const first = Number(values.first)
const seeds = Number(values.seeds)
await using release = values.release === undefined ? undefined : await checkOutRelease(values.release)
const released = release && (await load(release.main))
const run = (seed: number) => (released ? replayOnRelease(seed, released) : replay(seed))
const counts = new Map<string, number>()
const unreachedLimits = new Set(released || seeds < enoughSeeds ? [] : limitNames)
let failed = 0
for (let seed = first; seed < first + seeds; seed++) {
  const { difference, happened, reachesLimit } = await run(seed).catch((error: Error) => ({
    difference: error.stack,
    happened: [],
    reachesLimit: undefined,
  }))
  for (const limit of unreachedLimits) if (await reachesLimit?.(limit)) unreachedLimits.delete(limit)
  for (const name of happened) counts.set(name, (counts.get(name) ?? 0) + 1)
  if (difference === undefined) continue
  failed += 1
  process.stdout.write(`seed ${seed}: ${difference}\n`)
}
const sorted = [...counts].sort(([, left], [, right]) => right - left)
process.stdout.write(`happened: ${sorted.map(([name, count]) => `${count} ${name}`).join(', ')}\n`)
if (!released && seeds >= enoughSeeds)
  process.stdout.write(
    `limits never crossed: ${[...unreachedLimits].join(', ') || 'none'} of ${limitNames.length}\n`,
  )
process.stdout.write(`${seeds - failed} of ${seeds} seeds agree\n`)
process.exitCode = failed > 0 || (seeds >= enoughSeeds && unreachedLimits.size > 0) ? 1 : 0

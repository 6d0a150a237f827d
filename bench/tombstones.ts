// Measures sets, gets and listings of the state alone, by turns: of a release, of this checkout, and of this checkout with the most tombstones.
// A cluster cannot show the last, because its leader collects them at once.
//
//   node bench/tombstones.ts --release ../trivet-0.3.0 [--rounds 15]

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import type * as Open from '../src/store/apply/open.ts'
import { encodeCommand } from '../src/store/commands/commands.ts'
import { encodeEntryData } from '../src/store/commands/entry-data.ts'
import { type BootstrapRecord, encodeBootstrapRecord } from '../src/store/model/bootstrap-record.ts'
import type { Command } from '../src/store/model/commands.ts'
import type * as Features from '../src/store/model/features.ts'
import { formatLimits } from '../src/store/model/limits.ts'
import type * as Machine from '../src/store/state-machine.ts'

const { values } = parseArgs({
  options: { release: { type: 'string' }, rounds: { type: 'string', default: '15' } },
})
if (values.release === undefined) throw new Error('Pass --release with the checkout of a release.')

const token = 't'.repeat(43)
const store = 'default'
const size = { keys: 20_000, entry: 100, sets: 10_000, gets: 20_000, listings: 200 } as const
const value = Buffer.alloc(100, 'v')

const set = (key: Buffer): Command => ({
  type: 'set',
  token,
  store,
  key,
  value,
  contentType: 'text/plain',
  conditions: [],
})

/** The live keys lie between the deleted ranges. */
const liveKey = (n: number) => Buffer.from(`${n % formatLimits.tombstones}/live/${(n * 7919) % size.keys}`)

async function openSide(name: string, root: string, directory: string, tombstones: number) {
  const load = (path: string) => import(pathToFileURL(resolve(root, 'src/store', path)).href)
  const { StateMachine }: typeof Machine = await load('state-machine.ts')
  const { openLevel }: typeof Open = await load('apply/open.ts')
  const { commandVersion }: typeof Features = await load('model/features.ts')
  const bootstrapRecord: BootstrapRecord = {
    clusterId: '0'.repeat(32),
    name: 'bench',
    configuration: { members: [] },
    stores: [{ name: store }],
    tokens: [{ name: 'admin', hash: token, principal: { type: 'admin' } }],
    valueBytes: 2 ** 20,
    bootstrappedAt: 0,
    commandVersion,
  }
  const onFailure = ({ error }: { readonly error: Error }) => console.error(error)
  // A release reads the record under the name `founding`.
  const records = { bootstrapRecord, founding: encodeBootstrapRecord(bootstrapRecord) }
  const state = await StateMachine.open({ level: await openLevel(directory), ...records, onFailure })
  // In release 0.3.0, the state machine itself has the read methods.
  const reads = state.reads ?? state
  let number = 0
  const apply = async (count: number, commandOf: (n: number) => Command) => {
    for (let from = 0; from < count; from += size.entry) {
      const acked = number
      const commands = Array.from({ length: Math.min(size.entry, count - from) }, (_, n) => ({
        number: ++number,
        bytes: encodeCommand(commandOf(from + n)),
      }))
      const data = encodeEntryData({
        time: number,
        batches: [{ peer: 'bench', incarnation: 1, acked, commands }],
      })
      await state.apply([{ type: 'commands', index: state.lastApplied + 1, term: 1, data }])
    }
    await state.flush()
  }
  await apply(size.keys, (n) => set(liveKey(n)))
  for (let range = 0; range < tombstones; range++) {
    await apply(formatLimits.smallRangeKeys + 1, (n) => set(Buffer.from(`${range}/gone/${n}`)))
    await apply(1, () => ({ type: 'deleteRange', token, store, prefix: Buffer.from(`${range}/gone/`) }))
  }
  if (tombstones > 0 && state.garbage.tombstoneCount !== tombstones)
    throw new Error('The deletes left no tombstones.')
  const loads = {
    sets: () => apply(size.sets, (n) => set(liveKey(n))),
    async gets() {
      for (let n = 0; n < size.gets; n++) await reads.get(store, liveKey(n))
    },
    async listings() {
      for (let n = 0; n < size.listings; n++)
        await reads.list({ store, start: liveKey(n), limit: 100, maxBytes: 2 ** 20 })
    },
  }
  return {
    name,
    state,
    loads,
    micros: { sets: [] as number[], gets: [] as number[], listings: [] as number[] },
  }
}

const directory = await mkdtemp(join(tmpdir(), 'trivet-bench-'))
const here = resolve(import.meta.dirname, '..')
const sides = [
  await openSide('release', values.release, join(directory, 'a'), 0),
  await openSide('no tombstone', here, join(directory, 'b'), 0),
  await openSide(
    `${formatLimits.tombstones} tombstones`,
    here,
    join(directory, 'c'),
    formatLimits.tombstones,
  ),
]
const kinds = ['sets', 'gets', 'listings'] as const
for (let round = 0; round < Number(values.rounds); round++) {
  for (const kind of kinds) {
    for (const { loads, micros } of round % 2 === 0 ? sides : sides.toReversed()) {
      const begun = process.cpuUsage()
      await loads[kind]()
      const { user, system } = process.cpuUsage(begun)
      micros[kind].push((user + system) / size[kind])
    }
  }
}
const median = (all: readonly number[]) => all.toSorted((a, b) => a - b)[all.length >> 1] ?? Number.NaN
console.log('CPU time of the process for one operation, median of the rounds:')
for (const { name, micros, state } of sides) {
  const cells = kinds.map((kind) => {
    const own = median(micros[kind])
    const released = median(sides[0]?.micros[kind] ?? [])
    return `${kind} ${own.toFixed(2)} µs (${Math.round(100 * (own / released))} %)`
  })
  console.log(`${name.padEnd(14)} ${cells.join(', ')}`)
  await state.close()
}
await rm(directory, { recursive: true })

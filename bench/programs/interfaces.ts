// The programs that time each feature through each interface, on a small and a large input.
// docs/internals/benchmarks.md describes them.

import assert from 'node:assert/strict'
import { formatLimits } from '../../src/store/model/limits.ts'
import type { BulkProgram } from './bulk.ts'
import { type Calls, type Interface, redis, rest, sdk } from './interfaces-calls.ts'
import { commands } from './interfaces-command.ts'
import { type Input, input, inputs, pairsOf } from './interfaces-inputs.ts'
import * as tasks from './interfaces-tasks.ts'

function programOf({ name, before, after, trivet, etcd }: tasks.Task, input: Input): BulkProgram {
  const size = input.keyCount
  // One system runs at a time, so its preparation can leave the measured part here.
  let run: () => Promise<unknown> = () => assert.fail(`${name} was not prepared.`)
  return {
    name,
    sizes: { local: size, near: size, far: size, counted: size },
    before: () => pairsOf(before?.(input) ?? []),
    after: () => pairsOf(after?.(input) ?? []),
    ...(name.includes('delete-range') && size > formatLimits.smallRangeKeys && { deletesLargeRange: true }),
    prepareTrivet: async ({ leader }) => {
      run = await trivet(leader, input)
      return undefined
    },
    trivet: () => run(),
    ...(etcd && {
      prepareEtcd: async ({ leader }) => {
        run = await etcd(leader, input)
        return undefined
      },
      etcd: () => run(),
    }),
  }
}

function sized(task: tasks.Task, small: Input, large: Input): BulkProgram[] {
  return [
    programOf({ ...task, name: `${task.name}-small` }, small),
    programOf({ ...task, name: `${task.name}-large` }, large),
  ]
}

const { oneKey, sevenKeys, fiveTimesSevenKeys, keys930, keys2300, keys13000 } = inputs
const { sevenOf37Kb, oneOf700Kb, threeOf700Kb } = inputs

/** A revert scans the whole history of its prefix, so no other program may write there. */
function reverts(task: tasks.Task, { smallFolders }: { readonly smallFolders: number }): BulkProgram[] {
  const name = `zurück-${task.name}`
  const small = input({ folders: smallFolders, keys: 7, lines: 1 }, name)
  return sized(task, small, input({ folders: 1, keys: 2300, lines: 3 }, name))
}

/** The tasks that REST, the SDK and Redis all have. */
function common(
  through: Interface<'set' | 'get' | 'list' | 'setMany' | 'getMany' | 'deleteMany'>,
): BulkProgram[] {
  return [
    ...sized(tasks.set(through), sevenKeys, threeOf700Kb),
    ...sized(tasks.get(through), sevenKeys, threeOf700Kb),
    ...sized(tasks.list(through), fiveTimesSevenKeys, keys2300),
    ...sized(tasks.setMany(through), fiveTimesSevenKeys, keys2300),
    ...sized(tasks.getMany(through), fiveTimesSevenKeys, keys930),
    ...sized(tasks.deleteMany(through), fiveTimesSevenKeys, keys930),
    ...sized(tasks.underQuota(through), fiveTimesSevenKeys, keys2300),
  ]
}

/** The further tasks of REST and the SDK. */
function beyondRedis(
  through: Interface<'list' | 'writeCount' | 'deleteRange' | 'revert' | 'lease'>,
  largeRange: Input,
): BulkProgram[] {
  return [
    ...sized(tasks.checkRange(through), fiveTimesSevenKeys, keys930),
    ...sized(tasks.deleteRange(through), fiveTimesSevenKeys, largeRange),
    ...reverts(tasks.revert(through), { smallFolders: 5 }),
    ...sized(tasks.openLeases(through), sevenKeys, keys930),
    ...sized(tasks.closeLeases(through), sevenKeys, keys930),
  ]
}

function storePrograms(through: Interface<keyof Calls>): BulkProgram[] {
  return [
    ...common(through),
    ...beyondRedis(through, keys13000),
    ...sized(tasks.typedSet(through), sevenKeys, sevenOf37Kb),
    ...sized(tasks.typedUpdate(through), sevenKeys, sevenOf37Kb),
  ]
}

/** By the name of the interface, with which the name of each program begins. */
export const programsByInterface = {
  rest: [...common(rest), ...beyondRedis(rest, keys930)],
  sdk: storePrograms(sdk),
  redis: common(redis),
  cli: [
    ...sized(commands.set, oneKey, oneOf700Kb),
    ...sized(commands.get, oneKey, oneOf700Kb),
    ...sized(commands.keys, sevenKeys, keys2300),
    ...sized(commands.deleteRange, sevenKeys, keys930),
    ...reverts(commands.revert, { smallFolders: 1 }),
    ...sized(commands.export, sevenKeys, keys2300),
    ...sized(commands.import, sevenKeys, keys2300),
    ...sized(commands.copy, sevenKeys, keys2300),
    ...sized(commands.apply, sevenKeys, keys930),
    ...sized(commands.backup, sevenKeys, keys13000),
  ],
}

export const interfacePrograms: readonly BulkProgram[] = Object.values(programsByInterface).flat()

/** These need a cluster whose leader is an embedded node. */
export const embeddedPrograms: readonly BulkProgram[] = storePrograms({ ...sdk, name: 'embedded' })

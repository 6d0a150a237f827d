import { describe, expect, it } from 'vitest'
import { splitIntoFetchGroups } from '../../../src/store/apply/steps.ts'
import { emptySum, RowWriter } from '../../../src/store/engine/digest.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { defaultThresholds, formatLimits } from '../../../src/store/model/limits.ts'
import { noOffsets } from '../../../src/store/model/times.ts'
import { LeaseTable } from '../../../src/store/tables/leases.ts'
import { StoreTable } from '../../../src/store/tables/stores.ts'
import { TokenTable } from '../../../src/store/tables/tokens.ts'
import { TombstoneTable } from '../../../src/store/tables/tombstones.ts'
import { batch, entry, set } from '../../support/state-fixtures.ts'

const mebibyte = 1024 * 1024

function readContextOf(bytes: number, valueBytes: number) {
  const stores = new StoreTable([{ number: 1, definition: { name: 'default' }, keys: 1, bytes }], 2)
  return {
    stores,
    tokens: new TokenTable([]),
    clusterMaxValueBytes: valueBytes,
    expiryCutoff: 0,
    offsets: noOffsets,
    commandVersion: 3,
    tombstones: new TombstoneTable(new RowWriter(emptySum)),
    limits: formatLimits,
    thresholds: defaultThresholds,
    leases: new LeaseTable(new RowWriter(emptySum)),
  }
}

/**
 * Splits 3,000 sets into groups, for a store that contains `bytes` bytes, and returns the number of commands
 * in each group.
 */
function groupSizes(bytes: number, valueBytes: number): readonly number[] {
  const commands = (from: number) =>
    Array.from({ length: 500 }, (_, n) => [from + n, set(`k${n}`, '')] as const)
  const entries = [0, 1, 2, 3, 4, 5].map((n) => entry(n + 1, [batch(commands(n * 500 + 1))]))
  const parts = [...splitIntoFetchGroups(entries, readContextOf(bytes, valueBytes))]
  const steps = parts.flat().map(({ type }) => type)
  expect(steps.filter((type) => type !== 'command')).toEqual(
    entries.flatMap(() => ['begin', 'origin', 'end']),
  )
  return parts.map((part) => part.filter(({ type }) => type === 'command').length)
}

describe('grouping commands, so that the rows of a group are read from LevelDB together before it is applied', () => {
  it('groups the commands of several log entries, with at most 1,024 keys in a group (rule 22)', () => {
    expect(groupSizes(0, 4 * mebibyte)).toEqual([1024, 1024, 952])
    expect(groupSizes(1024 * mebibyte, 1024)).toEqual([1024, 1024, 952])
  })

  it('makes a group small enough that its values cannot exceed 128 MiB (rule 22)', () => {
    const max = Math.max(...groupSizes(129 * mebibyte, 4 * mebibyte))
    expect(max).toBe(32)
    expect(groupSizes(1024 * mebibyte, 200 * mebibyte)).toEqual(new Array(3000).fill(1))
  })

  it('starts a new group after a range delete or the creation of a store (rule 22)', () => {
    const range: Command = { type: 'deleteRange', token: 't', store: 'default', prefix: Buffer.of() }
    const create: Command = { type: 'createStore', token: 't', definition: { name: 'new' } }
    const commands = [set('a', ''), range, set('b', ''), create, set('c', ''), range, range]
    const numbered = commands.map((command, at) => [at + 1, command] as const)
    const parts = [...splitIntoFetchGroups([entry(1, [batch(numbered)])], readContextOf(0, mebibyte))]
    expect(
      parts.map((part) => part.flatMap((step) => (step.type === 'command' ? [step.command.type] : []))),
    ).toEqual([
      ['set'],
      ['deleteRange'],
      ['set', 'createStore'],
      ['set'],
      ['deleteRange'],
      ['deleteRange'],
      [],
    ])
  })
})

// Tests the benchmark of ordinary programs: its check of a program's result, and its tables.

import { describe, expect, it } from 'vitest'
import { type Pair, type Program, pairs, runProgram } from '../../bench/programs/program.ts'
import { countTable, meanTable, type Sample, timeTable } from '../../bench/programs/table.ts'

describe('a benchmark run', () => {
  const expected = pairs('work/', 2)
  const nothing = async (): Promise<void> => {}
  const program: Program = {
    name: 'two keys',
    sizes: { local: 1, near: 1, far: 1, counted: 1 },
    after: () => expected,
    trivet: nothing,
    etcd: nothing,
  }

  function runLeaving(left: readonly Pair[]): Promise<number> {
    const subject = { write: nothing, execute: nothing, read: async () => left, remove: nothing }
    return runProgram(program, subject, { size: 1, settle: nothing })
  }

  it('passes only if its workload leaves exactly the expected keys and values in the store', async () => {
    await expect(runLeaving(expected)).resolves.toBeTypeOf('number')
    await expect(runLeaving(pairs('work/', 1))).rejects.toThrow('work/00001 is missing')
    await expect(runLeaving(pairs('work/', 2, 100))).rejects.toThrow('wrong value')
    await expect(runLeaving(pairs('work/', 3))).rejects.toThrow('other keys')
  })

  it('fails if a check fails that the workload has left for after the measured time', async () => {
    const execute = async () => () => Promise.reject(new Error('a wrong value was read'))
    const subject = { write: nothing, execute, read: async () => expected, remove: nothing }
    await expect(runProgram(program, subject, { size: 1, settle: nothing })).rejects.toThrow('was read')
  })
})

describe("the benchmark's result tables", () => {
  function samples(system: string, roundTripMs: number, results: readonly (number | string)[]): Sample[] {
    return results.map((result, round) => ({
      ...{ program: 'p', size: 5, system, roundTripMs, round },
      ...(typeof result === 'number' ? { milliseconds: result } : { error: result }),
    }))
  }

  const rowsOf = (table: string): string[] => table.replaceAll(/ +/g, ' ').split('\n').slice(2)

  it('show each system\'s median time and the ratio between systems, or "failed" for a system with a failed run', () => {
    const all = [
      ...samples('ours', 2, [100, 400, 300]),
      ...samples('theirs', 2, [100, 200, 600]),
      ...samples('broken', 2, [100, 'refused', 100]),
    ]
    expect(rowsOf(timeTable(all, ['ours', 'theirs', 'broken']))).toEqual([
      '| `p` | 2 ms | 5 | 300 | 200 | **failed** | 1.00 (0.50–2.00) | **failed** |',
    ])
  })

  it('give the geometric mean of the ratios, without the programs that a system does not run', () => {
    const second = [...samples('ours', 2, [100]), ...samples('release', 2, [800])]
    const all = [
      ...samples('ours', 2, [100]),
      ...samples('release', 2, [200]),
      ...samples('etcd', 2, [50]),
      ...samples('broken', 2, ['refused']),
      ...second.map((sample) => ({ ...sample, program: 'q' })),
    ]
    expect(rowsOf(meanTable(all, ['ours', 'release', 'etcd', 'broken']))).toEqual([
      '| 2 ms | 0.25 (of 2) | 2.00 (of 1) | **failed** |',
    ])
    expect(rowsOf(timeTable(all, ['ours', 'etcd']))[1]).toBe('| `q` | 2 ms | 5 | 100 | – | – |')
  })

  it("estimate a workload's network round trips by comparing its fastest runs at a low and a high latency", () => {
    const all = [...samples('ours', 20, [900, 110]), ...samples('ours', 220, [710, 1500])]
    expect(rowsOf(countTable(all, ['ours'], { shortMs: 20, longMs: 220 }))).toEqual(['| `p` | 5 | 3.0 |'])
  })
})

// The verdict of a chaos run must report every kind of violation, and nothing that only resembles one.

import { describe, expect, it } from 'vitest'
import type { ReplicaContents } from '../../../../src/testing/chaos/checks/replicas.ts'
import {
  findViolations,
  longestWriteGapMs,
  noFindings,
  type RunFindings,
  type StepRecord,
} from '../../../../src/testing/chaos/checks/verdict.ts'
import type { Corruption } from '../../../../src/testing/chaos/faults/fault.ts'
import { History } from '../../../../src/testing/linearizability/history.ts'
import type { Operation, Result } from '../../../../src/testing/linearizability/key-value.ts'

type Done = readonly [Operation, Result | 'unknown' | 'refused']

/** Builds a history of sequential calls that take one millisecond each. */
function historyOf(calls: readonly Done[]): RunFindings['events'] {
  let now = 0
  const history = new History(() => now++)
  for (const [operation, end] of calls) {
    const invocation = history.invoke({ client: 'c', node: 'n1', operation })
    if (end === 'unknown') invocation.info('outcome-unknown')
    else if (end === 'refused') invocation.fail('no-leader')
    else invocation.ok(end)
  }
  return history.events
}

function replica(
  node: string,
  keys: Readonly<Record<string, readonly [string, number]>>,
  revision = 9,
): ReplicaContents {
  const stored = Object.entries(keys).map(([key, [value, at]]) => [key, { value, revision: at }] as const)
  return { node, revision, keys: new Map(stored), digest: { index: 1024, digest: 'd' } }
}

function typesOf(findings: Partial<RunFindings>): readonly string[] {
  return findViolations({ ...noFindings, ...findings }).map(({ type }) => type)
}

const set = (key: string, value: string, version: number): Done => [
  { type: 'set', key, value },
  { type: 'written', version, created: version === 1 },
]

describe('the result check of a chaos run', () => {
  it('reports nothing for a correct run', () => {
    const events = historyOf([
      set('a', 'x', 1),
      set('a', 'y', 2),
      [
        { type: 'get', key: 'a' },
        { type: 'found', value: 'y', version: 2 },
      ],
    ])
    const replicas = ['n1', 'n2'].map((node) => replica(node, { a: ['y', 2] }))
    expect(typesOf({ events, replicas })).toEqual([])
  })

  it('reports a stale read, and names the client calls that prove it', () => {
    const events = historyOf([
      set('a', 'x', 1),
      set('a', 'y', 2),
      [
        { type: 'get', key: 'a' },
        { type: 'found', value: 'x', version: 1 },
      ],
    ])
    const [violation] = findViolations({ ...noFindings, events })
    expect(violation).toMatchObject({ type: 'not-linearizable' })
    expect(violation?.callNumbers).toContain(2)
  })

  it('reports an acknowledged write that the replicas lost or rolled back', () => {
    const events = historyOf([set('a', 'x', 1), set('a', 'y', 2)])
    expect(typesOf({ events, replicas: [replica('n1', {})] })).toEqual(['lost-write'])
    expect(typesOf({ events, replicas: [replica('n1', { a: ['x', 1] })] })).toEqual(['lost-write'])
    expect(typesOf({ events, replicas: [replica('n1', { a: ['z', 2] })] })).toEqual(['lost-write'])
  })

  it('reports a deleted key that reappears', () => {
    const events = historyOf([
      set('a', 'x', 1),
      [
        { type: 'delete', key: 'a' },
        { type: 'deleted', version: 2, existed: true },
      ],
    ])
    expect(typesOf({ events, replicas: [replica('n1', { a: ['x', 1] })] })).toEqual(['lost-write'])
    expect(typesOf({ events, replicas: [replica('n1', {})] })).toEqual([])
  })

  it('accepts that a write with an unknown outcome may have taken effect later', () => {
    const events = historyOf([set('a', 'x', 1), [{ type: 'delete', key: 'a' }, 'unknown']])
    expect(typesOf({ events, replicas: [replica('n1', {})] })).toEqual([])
    const later = historyOf([set('a', 'x', 1), [{ type: 'set', key: 'a', value: 'y' }, 'unknown']])
    expect(typesOf({ events: later, replicas: [replica('n1', { a: ['y', 5] })] })).toEqual([])
    const refused = historyOf([set('a', 'x', 1), [{ type: 'delete', key: 'a' }, 'refused']])
    expect(typesOf({ events: refused, replicas: [replica('n1', {})] })).toEqual(['lost-write'])
  })

  it('reports a write that took effect twice', () => {
    const events = historyOf([
      set('a', 'x', 1),
      [
        { type: 'get', key: 'a' },
        { type: 'found', value: 'x', version: 3 },
      ],
    ])
    expect(typesOf({ events })).toContain('duplicate')
  })

  it('reports two writes with the same revision', () => {
    expect(typesOf({ events: historyOf([set('a', 'x', 1), set('b', 'y', 1)]) })).toContain('duplicate')
  })

  it('reports a lost or duplicated increment', () => {
    const increment = { type: 'increment', key: 'n', by: 1 } as const
    const counted = (value: number): Done => [increment, { type: 'counted', value, version: value }]
    const events = historyOf([counted(1), counted(2), [increment, 'unknown'], [increment, 'refused']])
    const stored = (value: string | undefined) => [
      replica('n1', value === undefined ? {} : { n: [value, 9] }),
    ]
    for (const value of ['2', '3']) expect(typesOf({ events, replicas: stored(value) })).toEqual([])
    for (const value of ['1', '4']) expect(typesOf({ events, replicas: stored(value) })).toEqual(['miscount'])
    expect(typesOf({ events, replicas: stored(undefined) })).toEqual(['lost-write', 'miscount'])
    expect(typesOf({ events: historyOf([counted(1), counted(1)]) })).toContain('not-linearizable')
  })

  it("reports replicas that differ in a key, a value, a key's revision or the last revision", () => {
    const one = replica('n1', { a: ['x', 1], b: ['y', 2] })
    for (const other of [
      replica('n2', { a: ['x', 1] }),
      replica('n2', { a: ['x', 1], b: ['z', 2] }),
      replica('n2', { a: ['x', 1], b: ['y', 3] }),
      replica('n2', { a: ['x', 1], b: ['y', 2], c: ['z', 4] }),
      replica('n2', { a: ['x', 1], b: ['y', 2] }, 10),
      { ...replica('n2', { a: ['x', 1], b: ['y', 2] }), digest: { index: 1024, digest: 'e' } },
    ]) {
      expect(typesOf({ replicas: [one, other] })).toEqual(['diverged'])
    }
  })

  it('does not report different state hashes as divergence if the replicas computed them at different log indexes', () => {
    const one = replica('n1', { a: ['x', 1] })
    expect(typesOf({ replicas: [one, { ...one, digest: { index: 2048, digest: 'e' } }] })).toEqual([])
    expect(typesOf({ replicas: [one, { ...one, digest: undefined }] })).toEqual([])
  })

  it('reports a crash, an unexpected response, two leaders in a term, and an unfinished run', () => {
    expect(
      typesOf({ crashes: [{ node: 'n1', exitDescription: 'ended with status 1', output: 'why', time: 1 }] }),
    ).toEqual(['death'])
    expect(typesOf({ unexpectedResponses: [{ time: 1, client: 'c', text: '500 internal' }] })).toEqual([
      'surprise',
    ])
    expect(typesOf({ splitBrains: [{ time: 1, term: 3, nodes: ['n1', 'n2'] }] })).toEqual(['two-leaders'])
    expect(typesOf({ finalCheckError: 'n1 does not serve' })).toEqual(['not-recovered'])
  })

  const step = (
    times: { startedAtMs: number; healedAtMs: number; recoveredAtMs?: number },
    writesGoOn = true,
  ): StepRecord => ({
    number: 1,
    recoveredAtMs: undefined,
    ...times,
    injections: [{ fault: 'kill', description: 'killed n1', nodes: ['n1'], staysAvailable: writesGoOn }],
  })

  it('reports a fault from which the cluster did not recover', () => {
    const failed = { ...step({ startedAtMs: 0, healedAtMs: 1 }), failure: 'not within 60 s: n1' }
    expect(typesOf({ steps: [failed] })).toEqual(['not-recovered'])
  })

  it('reports a long outage of writes only if a majority of the nodes was healthy during that time', () => {
    const events = historyOf([set('a', 'x', 1)])
    const long = { startedAtMs: 0, healedAtMs: 12_000, recoveredAtMs: 12_100 }
    expect(typesOf({ events, steps: [step(long)] })).toEqual(['unavailable'])
    expect(typesOf({ events, steps: [step(long, false)] })).toEqual([])
    expect(typesOf({ events, steps: [step({ ...long, recoveredAtMs: 9000, healedAtMs: 8000 })] })).toEqual([])
  })

  it('measures the longest gap in writes between the start of a fault and the recovery', () => {
    const events = historyOf([set('a', 'x', 1), set('a', 'y', 2), set('a', 'z', 3)])
    const times = events.filter(({ type }) => type === 'ok').map(({ time }) => time)
    expect(longestWriteGapMs({ startedAtMs: 0, healedAtMs: 50, recoveredAtMs: 100 }, events)).toBe(
      100 - (times.at(-1) ?? 0),
    )
  })
})

describe('the result check of a chaos run, on repairs and memory', () => {
  const step = (number: number, corruption?: Corruption): StepRecord => ({
    number,
    startedAtMs: number * 100,
    healedAtMs: number * 100 + 10,
    recoveredAtMs: number * 100 + 20,
    injections: [{ fault: 'any', description: '', nodes: ['n1'], staysAvailable: false, corruption }],
  })
  const steps = [step(1), step(2, { node: 'n1', dataPart: 'state', fileName: '7.ldb' }), step(3), step(4)]
  const repair = { node: 'n1', what: 'state', why: 'damaged', time: 210 } as const

  it('expects a node to repair itself once after an injected disk corruption, and reports a second repair', () => {
    expect(typesOf({ steps, repairs: [repair] })).toEqual([])
    expect(typesOf({ steps, repairs: [{ ...repair, time: 410, why: '7.ldb is corrupt' }] })).toEqual([])
    expect(typesOf({ steps, repairs: [repair, repair] })).toEqual(['repair'])
  })

  it.each([{ node: 'n2' }, { what: 'log' }, { time: 110 }, { time: 310 }] as const)(
    "reports a node's self-repair that no injected disk corruption explains: %o",
    (other) => {
      expect(typesOf({ steps, repairs: [{ ...repair, ...other }] })).toEqual(['repair'])
    },
  )

  it('reports a node that uses more than 1 GiB of memory, or that leaks resources', () => {
    const peakMemoryBytes = new Map([
      ['n1', 2 ** 30],
      ['n2', 2 ** 30 + 1],
    ])
    expect(typesOf({ peakMemoryBytes, leaks: ['n1 holds 1 checkpoints'] })).toEqual(['memory', 'leak'])
  })
})

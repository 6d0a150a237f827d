// A sanity test of the chaos report: it is complete, self-contained and escaped, and shows what an operator
// needs.

import { describe, expect, it } from 'vitest'
import { findViolations, noFindings, type StepRecord } from '../../../../src/testing/chaos/checks/verdict.ts'
import { drawChart, roundUpToAxisValue } from '../../../../src/testing/chaos/report/chart.ts'
import { reportPage } from '../../../../src/testing/chaos/report/page.ts'
import { seriesOf } from '../../../../src/testing/chaos/report/series.ts'
import { lastLineOf } from '../../../../src/testing/chaos/report/summary.ts'
import type { ChaosOutcome } from '../../../../src/testing/chaos/types.ts'
import { OutputLog } from '../../../../src/testing/chaos/user-command.ts'
import { History } from '../../../../src/testing/linearizability/history.ts'

const steps: readonly StepRecord[] = [
  {
    number: 1,
    startedAtMs: 2000,
    healedAtMs: 5000,
    recoveredAtMs: 6500,
    injections: [{ fault: 'kill', description: 'killed n1', nodes: ['n1'], staysAvailable: true }],
  },
  {
    number: 2,
    startedAtMs: 5200,
    healedAtMs: 9000,
    recoveredAtMs: undefined,
    failure: 'not within 60 s: <n2>',
    injections: [
      { fault: 'partition', description: 'n1 | n2 n3, held', nodes: ['n1'], staysAvailable: true },
    ],
  },
]

function outcome(): ChaosOutcome {
  let now = 0
  const history = new History(() => now)
  const put = (value: string, version: number) => {
    const operation = { type: 'set', key: 'a', value } as const
    const invocation = history.invoke({ client: '<b>', node: 'n1', operation })
    now += 20
    invocation.ok({ type: 'written', version })
    now += 480
  }
  for (let at = 1; at <= 20; at++) put(`v${at}`, at)
  const stale = history.invoke({ client: 'late', node: 'n2', operation: { type: 'get', key: 'a' } })
  now += 10
  stale.ok({ type: 'found', value: 'v3', version: 3 })
  const { events } = history
  return {
    options: { nodes: 3, seconds: 10, seed: 4, faults: 'all', rate: 10, clients: 2, threads: 0 },
    cpuWaitShare: 0,
    faults: ['kill', 'partition'],
    nodes: ['n1', 'n2', 'n3'],
    startedAt: new Date(0),
    durationMs: now,
    events,
    steps,
    roleChanges: [
      { time: 0, node: 'n1', role: 'leader', term: 2 },
      { time: 2000, node: 'n1', role: 'down' },
      { time: 0, node: 'n2', role: 'follower', term: 2 },
    ],
    violations: findViolations({ ...noFindings, events }),
    listingsAndWatches: noFindings.listingsAndWatches,
    abandonedRequestCount: 0,
    repairs: [],
    peakMemoryBytes: new Map([['n1', 300 * 1024 ** 2]]),
    replicas: [],
    keptDirectory: '/tmp/kept',
  }
}

describe('the report', () => {
  it('the chaos report loads no external resource', () => {
    const page = reportPage(outcome())
    expect(page).not.toMatch(/\b(src|href|url)\s*[=(]|@import|https?:\/\//)
    expect(page.match(/<script>/g)).toHaveLength(1)
  })

  it("the chaos report's chart is well-formed SVG, without NaN or undefined coordinates", () => {
    const { svg } = drawChart(outcome(), seriesOf(outcome().events, outcome().durationMs))
    const open: string[] = []
    for (const [, slash, name, closed] of svg.matchAll(/<(\/?)([a-z]+)[^>]*?(\/?)>/g)) {
      if (closed === '/' || name === undefined) continue
      if (slash === '/') expect(open.pop()).toBe(name)
      else open.push(name)
    }
    expect(open).toEqual([])
    expect(svg).not.toMatch(/NaN|undefined|Infinity/)
    const lengths = [...svg.matchAll(/(?:width|height)="([^"]+)"/g)].map(([, length]) => Number(length))
    expect(lengths.every((length) => length >= 0)).toBe(true)
  })

  it('the chart draws a fault from its start to its end, on the same time axis as the load', () => {
    const { svg, frame } = drawChart(outcome(), seriesOf(outcome().events, outcome().durationMs))
    const at = (time: number) =>
      frame.left + (time / frame.durationMs) * (frame.width - frame.left - frame.right)
    const [, x = '', wide = ''] = /class="held" x="([^"]+)" y="[^"]+" width="([^"]+)"/.exec(svg) ?? []
    expect(Number(x)).toBeCloseTo(at(2000), 0)
    expect(Number(x) + Number(wide)).toBeCloseTo(at(5000), 0)
  })

  it('the chaos report shows the violating calls, their clients and how to reproduce the run, and escapes external text', () => {
    const page = reportPage(outcome())
    expect(page).toContain('not-linearizable')
    expect(page).toMatch(/<td>late<\/td><td>n2<\/td>.*get a → &quot;v3&quot; at version 3/s)
    expect(page).toContain('class="offence"')
    expect(page).toContain('--seed 4')
    expect(page).toContain('/tmp/kept')
    expect(page).toContain('not within 60 s: &lt;n2&gt;')
    expect(page).not.toContain('<td><b></td>')
  })

  it('the printed command names every setting, and leaves out the faults that this machine skipped', () => {
    const run = outcome()
    const skippedFaults = [{ faults: ['disk-full'], reason: 'they need Linux' }]
    expect(reportPage({ ...run, options: { ...run.options, heavy: true }, skippedFaults })).toContain(
      'trivet chaos --heavy --seconds 10 --nodes 3 --seed 4 --rate 10 --clients 2 --threads 0 --faults kill,partition',
    )
  })

  it('the report of a successful run says that there was no violation', () => {
    const page = reportPage({ ...outcome(), violations: [], steps: [], keptDirectory: undefined })
    expect(page).toContain('<h1>No violation</h1>')
    expect(page).not.toContain('<h2>Checks that did not pass</h2>')
  })

  it("the chaos report's chart counts each client call at its end time, and omits the verification reads after the run", () => {
    const { events } = outcome()
    const { buckets } = seriesOf(events, 2000)
    expect(buckets.map(({ answered }) => answered)).toEqual([1, 1, 1, 1])
    expect(buckets[0]?.p50).toBeCloseTo(20)
  })

  it('the chart rounds the maximum of an axis up to a round number', () => {
    expect([1, 3, 7, 11, 99, 150, 1200].map(roundUpToAxisValue)).toEqual([1, 5, 10, 20, 100, 200, 2000])
  })
})

describe('the output of a command', () => {
  it("the chaos report shows the output of the user's command interleaved with the faults, HTML-escaped and without colour codes", () => {
    let now = 1000
    const log = new OutputLog(() => now)
    log.add('stdout', 'first line')
    now = 3000
    log.add('stderr', '\u001b[31m<failed>')
    const page = reportPage({ ...outcome(), command: log.finish(3) })
    expect(page).toMatch(/Command output.*first line.*fault 1, kill.*>&[^;]+;failed.*status 3.*fault 1 ends/s)
    expect(page).toContain('href="#line-1"')
    expect(page).toContain('Command failed')
  })

  it('the last line names a violation, or else the faults that the command has missed', () => {
    const run = { ...outcome(), command: new OutputLog(() => 9000).finish(0) }
    expect(lastLineOf(run)).toMatch(/^VIOLATION in Trivet: not-linearizable\. The exit status 0/)
    const passed = { ...run, violations: [] }
    expect(lastLineOf(passed)).toBe('')
    expect(lastLineOf({ ...passed, steps: [] })).toContain('before it met any fault')
    expect(lastLineOf({ ...passed, steps: steps.slice(1) })).toContain('1 of the 2 kinds')
  })

  it('the output log keeps the first and last lines of a long output', () => {
    const log = new OutputLog(() => 0)
    for (let line = 1; line <= 20_000; line++) log.add('stdout', String(line))
    const { lines, omittedLineCount: omitted } = log.finish(0)
    expect([lines.length, omitted, lines[0]?.text, lines.at(-1)?.text]).toEqual([5000, 15_000, '1', '20000'])
  })
})

// Tests the report of a benchmark run: aggregated rounds, ratios, the headline, charts, and the README's
// table.

import { describe, expect, it } from 'vitest'
import { readOptions } from '../../bench/options.ts'
import { drawCharts } from '../../bench/report/charts.ts'
import { headlineRows, targetRows } from '../../bench/report/headline.ts'
import { groupTable, headlineTable } from '../../bench/report/markdown.ts'
import { compare, notMeasured, publishedSections, withSection } from '../../bench/report/published.ts'
import { type Sample, summarize } from '../../bench/report/samples.ts'
import { spreadOf } from '../../bench/statistics.ts'

const scenario = 'PUT, 64 connections, at the leader'

function sample(system: string, figures: Sample['figures'], where: Partial<Sample> = {}): Sample {
  return { group: 'http', scenario, system, figures, ...where }
}

const samples: readonly Sample[] = [
  sample('Trivet', { perSecond: 16_000, p99: 9, cpu: 1, failed: 0 }),
  sample('etcd', { perSecond: 5000, p99: 26, cpu: 3, failed: 2 }),
  sample('etcd', { perSecond: 4000, p99: 30, cpu: 3, failed: 0 }),
  sample('Trivet', { perSecond: 14_000, p99: 11, cpu: 1, failed: 0 }),
]
const measured = summarize(samples)

describe('the table of a group', () => {
  it("the table of a benchmark group shows each system's median, its spread, and the ratio of the medians", () => {
    expect(groupTable(measured)).toEqual([
      '|  |  | per second | p99 ms | CPU s per 10,000, all nodes | failed |',
      '| --- | --- | ---: | ---: | ---: | ---: |',
      `| ${scenario} | Trivet | 15,000 (14,000–16,000) | 10.0 (9.0–11.0) | 1.00 | 0 |`,
      '|  | etcd | 4,500 (4,000–5,000) | 28.0 (26.0–30.0) | 3.00 | **up to 2** |',
      '|  | _Trivet ÷ etcd_ | _3.33_ | _0.36_ | _0.33_ |  |',
    ])
  })

  it("the table of a benchmark group shows Trivet's ratio to every other system, if Trivet was measured", () => {
    const three = summarize([...samples, sample('baseline', { perSecond: 7500 })])
    expect(groupTable(three).filter((line) => line.includes('÷'))).toHaveLength(2)
    expect(groupTable(summarize([sample('node:http', { perSecond: 1 })])).join()).not.toContain('÷')
  })
})

describe('the headline', () => {
  it("the report's headline shows the ratio of the medians, and how the ratio varies between rounds", () => {
    expect(headlineTable(headlineRows(samples)).filter((line) => line.includes('PUT'))).toEqual([
      '| HTTP PUTs a second, 64 connections | etcd | 15,000 (14,000–16,000) | 4,500 (4,000–5,000) | 3.33 (3.20–3.50) |',
    ])
  })

  it('the headline is omitted when no other system was measured', () => {
    expect(headlineTable(headlineRows([sample('Trivet', { perSecond: 1 })]))).toEqual([])
  })
})

describe('the targets', () => {
  it("the benchmark's table of targets compares each Trivet configuration with NATS, and not with the other Trivet configurations", () => {
    const where = { group: 'warm-client', scenario: 'set, 256 at a time' }
    const rates = Object.entries({ Trivet: 800, 'Trivet without history': 900, NATS: 1000 })
    const rows = targetRows(rates.map(([system, perSecond]) => sample(system, { perSecond }, where)))
    expect(rows.map(({ other, ratio }) => [other, ratio.median])).toEqual([
      ['NATS', 0.9],
      ['NATS', 0.8],
    ])
  })

  it("the benchmark's table of targets shows a dash instead of a ratio if the other system completed no writes", () => {
    const where = { group: 'million', scenario: 'GET, 64 connections' }
    const written = [
      sample('Trivet', { writtenInAMinute: 2 }, where),
      sample('etcd', { writtenInAMinute: 0 }, where),
    ]
    expect(headlineTable(targetRows(written)).join('\n')).toContain('| etcd | 2.0 | 0.0 | – |')
  })
})

describe('charts', () => {
  it('a chart has a labelled bar for each system, proportional to its median', () => {
    const [put] = drawCharts(measured).filter(({ name }) => name === 'put')
    const widths = [...(put?.svg.matchAll(/<rect x="300" y="(?!50)\d+" width="([\d.]+)"/g) ?? [])]
    const [ours = 0, theirs = 0] = widths.map(([, width]) => Number(width))
    expect(ours / theirs).toBeCloseTo(15 / 4.5, 1)
    expect(put?.svg).toContain('>15,000</text>')
    expect(put?.svg).toContain('more is better')
  })

  it('a chart is omitted if nothing was measured for it', () => {
    expect(drawCharts(measured).map(({ name }) => name)).toEqual(['put', 'latency', 'cpu'])
  })

  it('a chart escapes the text of its labels', () => {
    const [chart] = drawCharts(summarize([sample('<b>&', { perSecond: 1 })]))
    expect(chart?.svg).toContain('&lt;b&gt;&amp;')
  })
})

describe('the published tables', () => {
  const pair = (trivet: number[], other: number[]) => ({ trivet: spreadOf(trivet), other: spreadOf(other) })

  it('a published benchmark comparison says "faster", "tie" or "slower", depending on the ratio of the results', () => {
    expect(compare('perSecond', pair([3300], [1000]))).toBe('3.3 × faster')
    expect(compare('perSecond', pair([500], [490]))).toBe('tie')
    expect(compare('perSecond', pair([500], [1000]))).toBe('**2.0 × slower**')
  })

  it('a published comparison names no winner if the results of the two systems overlap', () => {
    expect(compare('perSecond', pair([900, 3000, 3100], [1000]))).toBe('inconclusive')
  })

  it('a published comparison counts a shorter time and less memory as better', () => {
    expect(compare('milliseconds', pair([100], [1000]))).toBe('10 × faster')
    expect(compare('megabytes', pair([100], [50]))).toBe('**2.0 × more**')
  })

  it("the README's speed table divides a workload's time by its size, and shows no number if a run failed", () => {
    const run = { program: 'listing', size: 4, roundTripMs: 2, round: 0, system: 'Trivet' }
    const runs = [
      { ...run, milliseconds: 400 },
      { ...run, system: 'etcd', milliseconds: 100 },
      { ...run, program: 'bulk-load', milliseconds: 1 },
      { ...run, program: 'bulk-load', round: 1, error: 'timeout' },
    ]
    const result = { name: 'run', facts: {}, notes: [] }
    const loads = { ...result, samples }
    const pages = publishedSections({ ...result, samples: runs }, { loads, failover: loads })
    expect(pages['README.md']?.['speed']).toContain('| 100 ms | 25 ms | **4.0 × slower** |')
    expect(pages['README.md']?.['speed']).toContain(`| Load 4 keys | ${notMeasured} |`)
  })

  it('the published failovers come from their own run, and each table names the version of its run', () => {
    const runOf = (version: string, milliseconds: number) => ({
      name: version,
      facts: { Trivet: version },
      notes: [],
      samples: [
        {
          group: 'failover',
          scenario: 'the leader hung (SIGSTOP)',
          system: 'Trivet',
          figures: { milliseconds },
        },
      ],
    })
    const loads = runOf('1.0.0', 111)
    const programs = {
      name: 'programs',
      facts: { Trivet: '3.0.0, commit abc', processor: 'Z80' },
      samples: [],
    }
    const pages = publishedSections(programs, { loads, failover: runOf('2.0.0', 222) })
    const { near, far, failover, method, ...others } = pages['docs/performance.md'] ?? {}
    for (const table of [near, far]) expect(table).toContain('| Trivet 3.0.0 |')
    expect(method).toMatch(/ordinary programs.*Trivet 3\.0\.0 .*Z80/)
    expect(failover).toMatch(/Trivet 2\.0\.0.*leader freezes \| 222 ms/s)
    for (const table of Object.values(others)) expect(table).toContain('Trivet 1.0.0')
  })

  it('publishing benchmark results replaces the table between two marker comments of a Markdown page', () => {
    const marker = '<!-- speed: made by `npm run bench:publish` -->'
    const section = { name: 'speed', text: 'new' }
    const page = `a\n${marker}\n\nold\n\n<!-- /speed -->\nb`
    expect(withSection(page, section)).toBe(`a\n${marker}\n\nnew\n\n<!-- /speed -->\nb`)
    expect(() => withSection('a', section)).toThrow('The page has no line')
  })
})

describe('options', () => {
  const groups = ['http', 'clients', 'failover', 'size']

  it('--quick selects short runs of the main groups, and the default is all groups', () => {
    expect(readOptions(['--quick'], groups)).toMatchObject({
      only: ['http', 'clients', 'failover'],
      rounds: 3,
      seconds: 2,
    })
    expect(readOptions([], groups)).toMatchObject({ only: undefined, rounds: 5, seconds: 4, withEtcd: true })
  })

  it('rejects invalid benchmark arguments with a message that names them', () => {
    expect(() => readOptions(['--only', 'http,speed'], groups)).toThrow('There is no group "speed"')
    expect(() => readOptions(['--rounds', '0'], groups)).toThrow(
      '--rounds takes a whole number from 1 on, not "0"',
    )
    expect(() => readOptions(['--fast'], groups)).toThrow('--fast')
  })
})

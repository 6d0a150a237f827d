// Tests the report of a benchmark run: aggregated rounds, ratios, the headline, charts, and the README's
// table.

import { mkdtempDisposableSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { readOptions } from '../../bench/options.ts'
import { drawCharts } from '../../bench/report/charts.ts'
import { keepResults } from '../../bench/report/files.ts'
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
    const result = { facts: {}, notes: [] }
    const loads = { ...result, samples }
    const pages = publishedSections({ ...result, samples: runs }, { loads, failover: loads })
    expect(pages['README.md']?.['speed']).toContain('| 100 ms | 25 ms | **4.0 × slower** |')
    expect(pages['README.md']?.['speed']).toContain(`| Load 4 keys | ${notMeasured} |`)
  })

  const facts = { Trivet: '3.0.0', Node: 'v1', processor: 'Z80, 2 cores' }
  const programs = { facts: { ...facts, Trivet: '3.0.0, commit abc' }, samples: [] }
  const runOf = (milliseconds: number, otherFacts = {}) => ({
    facts: { ...facts, ...otherFacts },
    notes: [],
    samples: [
      sample('Trivet', { milliseconds }, { group: 'failover', scenario: 'the leader hung (SIGSTOP)' }),
    ],
  })

  it('the published failovers come from their own run', () => {
    const pages = publishedSections(programs, { loads: runOf(111), failover: runOf(222) })
    expect(pages['docs/performance.md']?.['failover']).toContain('leader freezes | 222 ms')
  })

  it('each page names the measured version once', () => {
    const pages = publishedSections(programs, { loads: runOf(111), failover: runOf(222) })
    for (const sections of Object.values(pages)) {
      expect(
        Object.values(sections)
          .join()
          .match(/Trivet 3\.0\.0/g),
      ).toHaveLength(1)
    }
    expect(pages['docs/performance.md']?.['method']).toContain('Z80')
  })

  it.each([{ Trivet: '2.0.0' }, { Node: 'v2' }, { processor: 'Z80, 4 cores' }])(
    'refuses to publish a run of another release or machine: %o',
    (other) => {
      const publish = (loads: object, failover: object) => () =>
        publishedSections(programs, { loads: runOf(1, loads), failover: runOf(1, failover) })
      expect(publish(other, {})).toThrow('The run of loads has')
      expect(publish({}, other)).toThrow('The run of failover has')
    },
  )

  it('empties the tables of the other loads if only the programs were measured', () => {
    const pages = publishedSections(programs)
    const sections = Object.entries(pages['docs/performance.md'] ?? {})
    expect(sections.filter(([, text]) => text !== '').map(([name]) => name)).toEqual([
      'method',
      'near',
      'far',
    ])
    expect(pages['README.md']?.['speed']).not.toContain('leader')
  })

  it('keeps a published run under an undated name, and removes the files of the run before', () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), 'trivet-'))
    const at = (file: string) => join(directory.path, file)
    const dated = ['0607-put.svg', '0607.json', '0607.md']
    for (const file of [...dated, 'failover.md', 'loads-get.svg'])
      writeFileSync(at(file), '![](0607-put.svg)')
    keepResults(directory.path, { loads: at('0607.json'), failover: undefined })
    keepResults(directory.path, { loads: at('loads.json') })
    expect(readdirSync(directory.path).sort()).toEqual([...dated, 'loads-put.svg', 'loads.json', 'loads.md'])
    expect(readFileSync(at('loads.md'), 'utf8')).toBe('![](loads-put.svg)')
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

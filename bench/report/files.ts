// The files of a run: everything as JSON, the report as Markdown, and its charts.

import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Group } from '../bench.ts'
import { drawCharts } from './charts.ts'
import { headlineRows, targetRows } from './headline.ts'
import { type Circumstances, markdown } from './markdown.ts'
import { type Sample, summarize } from './samples.ts'

export type Run = {
  readonly circumstances: Circumstances
  readonly groups: readonly Group[]
  readonly samples: readonly Sample[]
  readonly notes: readonly string[]
}

/** Writes the files of a run, under its name, and returns the report's path. Synchronous, because it also runs while the process exits. */
export function writeResults(directory: string, name: string, run: Run): string {
  const { circumstances, groups, samples, notes } = run
  const measured = summarize(samples)
  const drawn = drawCharts(measured)
  const charts = drawn.map((chart) => ({ ...chart, file: `${name}-${chart.name}.svg` }))
  mkdirSync(directory, { recursive: true })
  for (const { file, svg } of charts) writeFileSync(join(directory, file), svg)
  writeFileSync(
    join(directory, `${name}.json`),
    `${JSON.stringify({ circumstances, notes, samples }, null, 1)}\n`,
  )
  const path = join(directory, `${name}.md`)
  const report = markdown({
    circumstances,
    groups,
    measured,
    headline: headlineRows(samples),
    targets: targetRows(samples),
    notes,
    charts,
  })
  writeFileSync(path, `${report.trimEnd()}\n`)
  return path
}

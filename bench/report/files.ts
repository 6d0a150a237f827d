// The files of a run: everything as JSON, the report as Markdown, and its charts.

import { globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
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

/**
 * Replaces the published runs in a directory. `runs` has the path of each run's JSON file, by the undated name that
 * its files get. A name without a path loses its files.
 */
export function keepResults(directory: string, runs: Readonly<Record<string, string | undefined>>): void {
  // All files are read first, because a run may be one of those that are replaced.
  const kept = Object.entries(runs).flatMap(([name, path]) => {
    if (path === undefined) return []
    const earlierName = basename(path, '.json')
    return filesOf(dirname(path), earlierName).map((file) => ({
      file: file.replace(earlierName, name),
      text: readFileSync(join(dirname(path), file), 'utf8').replaceAll(`](${earlierName}-`, `](${name}-`),
    }))
  })
  for (const file of Object.keys(runs).flatMap((name) => filesOf(directory, name)))
    rmSync(join(directory, file))
  for (const { file, text } of kept) writeFileSync(join(directory, file), text)
}

function filesOf(directory: string, name: string): string[] {
  return globSync([`${name}.{json,md}`, `${name}-*.svg`], { cwd: directory })
}

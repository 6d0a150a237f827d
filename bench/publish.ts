// `npm run bench:publish -- PROGRAMS.json LOADS.json FAILOVER.json` writes every table of measured figures into
// README.md and docs/performance.md, and keeps those runs in `bench/results`. The files are from
// `npm run bench:programs`, `npm run bench -- --published` and `npm run bench -- --only failover`. Without the last
// two files, their tables are emptied, so that no figure of an earlier release stays.

import { execFileSync } from 'node:child_process'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { keepResults } from './report/files.ts'
import { type LoadsResult, notMeasured, publishedSections, withSection } from './report/published.ts'

const root = join(import.meta.dirname, '..')
const paths = process.argv.slice(2)
const [programsPath, loadsPath, failoverPath] = paths
if (!programsPath?.endsWith('programs.json') || ![1, 3].includes(paths.length)) {
  console.error('Usage: npm run bench:publish -- DATE-programs.json [LOADS.json FAILOVER.json]')
  process.exit(2)
}
const programs = JSON.parse(await readFile(programsPath, 'utf8'))
const others =
  loadsPath === undefined || failoverPath === undefined
    ? undefined
    : { loads: await readLoads(loadsPath), failover: await readLoads(failoverPath) }
const pages = publishedSections(programs, others)
keepResults(join(root, 'bench/results'), { programs: programsPath, loads: loadsPath, failover: failoverPath })
for (const [path, sections] of Object.entries(pages)) {
  let page = await readFile(join(root, path), 'utf8')
  for (const [name, text] of Object.entries(sections)) page = withSection(page, { name, text })
  await writeFile(join(root, path), page)
  for (const line of page.split('\n').filter((text) => text.includes(notMeasured))) {
    console.error(`${path}: ${line}`)
    process.exitCode = 1
  }
}
// Biome aligns the columns.
execFileSync(join(root, 'node_modules/.bin/biome'), ['format', '--write', ...Object.keys(pages)], {
  cwd: root,
})
for (const { notes } of Object.values(others ?? {})) {
  for (const note of notes) console.log(`A run notes: ${note}`)
}

async function readLoads(path: string): Promise<LoadsResult> {
  const { circumstances, notes, samples } = JSON.parse(await readFile(path, 'utf8'))
  return { facts: Object.fromEntries(circumstances.facts), notes, samples }
}

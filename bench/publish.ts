// `npm run bench:publish -- PROGRAMS.json LOADS.json FAILOVER.json` writes every table of measured figures into
// README.md and docs/performance.md. The files are from `npm run bench:programs`, `npm run bench -- --published` and
// `npm run bench -- --only failover`.

import { execFileSync } from 'node:child_process'
import { readFile, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { type LoadsResult, notMeasured, publishedSections, withSection } from './report/published.ts'

const root = join(import.meta.dirname, '..')
const [programsPath, loadsPath, failoverPath] = process.argv.slice(2)
if (!programsPath?.endsWith('-programs.json') || loadsPath === undefined || failoverPath === undefined) {
  console.error(
    'Usage: npm run bench:publish -- DATE-programs.json LOADS.json FAILOVER.json, from bench/results',
  )
  process.exit(2)
}
const programs = JSON.parse(await readFile(programsPath, 'utf8'))
const loads = await readLoads(loadsPath)
const failover = await readLoads(failoverPath)
const pages = publishedSections(
  { name: basename(programsPath, '.json'), facts: programs.facts, samples: programs.samples },
  { loads, failover },
)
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
for (const note of [...loads.notes, ...failover.notes]) console.log(`A run notes: ${note}`)

async function readLoads(path: string): Promise<LoadsResult> {
  const { circumstances, notes, samples } = JSON.parse(await readFile(path, 'utf8'))
  return { name: basename(path, '.json'), facts: Object.fromEntries(circumstances.facts), notes, samples }
}

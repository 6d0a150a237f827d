// Builds the dashboard: what a browser gets under /ui, as files in dist/dashboard.

import { copyFile, mkdir, readFile, rm, writeFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { rolldown } from 'rolldown'

const source = join(import.meta.dirname, '..', 'src/dashboard')
// The argument names another directory than `dist`.
const dist = (import.meta.main && process.argv[2]) || join(import.meta.dirname, '../dist')
const target = join(dist, 'dashboard')

await rm(target, { recursive: true, force: true })
await mkdir(target, { recursive: true })

const bundle = await rolldown({
  input: join(source, 'main.tsx'),
  platform: 'browser',
  tsconfig: join(source, 'tsconfig.json'),
  onLog: (_level, { message }) => {
    throw new Error(message)
  },
})
await bundle.write({ file: join(target, 'app.js'), format: 'esm', minify: true })

// The chart library's few rules come first, so that ours can change them.
const charts = createRequire(import.meta.url).resolve('uplot/dist/uPlot.min.css')
const styles = await Promise.all([charts, join(source, 'style.css')].map((file) => readFile(file, 'utf8')))
await writeFile(join(target, 'app.css'), styles.join('\n'))
await copyFile(join(source, 'index.html'), join(target, 'index.html'))

// Builds the dashboard into dist/dashboard. A node serves those files under /ui.

import { randomUUID } from 'node:crypto'
import { copyFile, mkdir, readdir, readFile, rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { rolldown } from 'rolldown'

const root = join(import.meta.dirname, '..')
const source = join(root, 'src/dashboard')
// An optional argument replaces the output directory `dist`.
const dist = (import.meta.main && process.argv[2]) || join(root, 'dist')
const target = join(dist, 'dashboard')

await mkdir(target, { recursive: true })

/** Replaces a file in one step, because a node of another test may serve it at this moment. */
async function replaceFile(name: string, text: string): Promise<void> {
  const partialFile = join(target, `${randomUUID()}.partial`)
  await writeFile(partialFile, text)
  await rename(partialFile, join(target, name))
}

/** The folders of the packages whose code is in the scripts. */
const packages = new Set<string>()

// Two builds instead of chunks, so that the scripts share no minified names. During an upgrade a page may get the editor
// from another version.
for (const [file, input] of Object.entries({ 'app.js': 'main.tsx', 'ace.js': 'keys/code/ace.ts' })) {
  const bundle = await rolldown({
    input: join(source, input),
    platform: 'browser',
    tsconfig: join(source, 'tsconfig.json'),
    plugins: [
      { name: 'editor', resolveId: (id) => (id === './ace.ts' ? { id: './ace.js', external: true } : null) },
    ],
    // Ace has a directive for its own build tool.
    checks: { moduleLevelDirective: false },
    onLog: (_level, { message }) => {
      throw new Error(message)
    },
  })
  // Annotations such as `@__PURE__` are for other bundlers, and a browser ignores them.
  const { output } = await bundle.generate({
    file,
    format: 'esm',
    minify: true,
    comments: { annotation: false },
  })
  await replaceFile(file, output[0].code)
  for (const id of output[0].moduleIds) {
    const folder = /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(id)?.[0]
    if (folder !== undefined) packages.add(folder)
  }
}

// The libraries' CSS comes first, so that our rules can override it.
const sheets = [
  join(root, 'node_modules/uplot/dist/uPlot.min.css'),
  join(root, 'node_modules/ace-code/styles/ace.css'),
  ...['base', 'frame', 'cluster', 'keys', 'code'].map((name) => join(source, `styles/${name}.css`)),
]
const styles = await Promise.all(sheets.map((file) => readFile(file, 'utf8')))
const commentOrIndentation = /\/\*.*?\*\/|^ +/gms
await replaceFile('app.css', styles.join('\n').replace(commentOrIndentation, ''))
await replaceFile('index.html', await readFile(join(source, 'index.html'), 'utf8'))

for (const folder of packages) {
  const name = folder.replace(/^.*node_modules\//, '').replace('/', '-')
  const license = (await readdir(folder)).find((file) => /^licen[cs]e/i.test(file))
  if (license === undefined) throw new Error(`${name} has no license file to ship with the dashboard`)
  await copyFile(join(folder, license), join(target, `LICENSE.${name}`))
}

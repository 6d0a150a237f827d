// Bundles the `trivet` command with its dependencies, because Node takes longer to find and link 2,000 modules than to run them.
//
// What users import (`trivet/sdk`, `trivet/node` and the others) is not bundled: the compiler writes those files one by one, so
// all exports share one copy of each class. The command runs in processes and threads of its own, and shares no object with them.

import { existsSync, globSync } from 'node:fs'
import { chmod, cp, readdir, readFile, realpath, writeFile } from 'node:fs/promises'
import { join, posix, relative, sep } from 'node:path'
import { decode, encode } from '@jridgewell/sourcemap-codec'
import { type OutputChunk, type Plugin, rolldown } from 'rolldown'

/** The files that a process or thread starts with. Each keeps its path, so that the code finds it as it does in `src`. */
const entries = [
  'cli/main.ts',
  'cli/dev/isolation-preload.ts',
  '!(testing)/**/worker.ts',
  'testing/chaos/cluster/node-preload.ts',
  'testing/chaos/checks/worker.ts',
]

const assets = 'testing/chaos/assets'

const external = [
  // These load native code or WebAssembly from their own directory.
  'classic-level',
  'koffi',
  'lua-redis-wasm',
  'msgpackr',
  'msgpackr/unpack',
  // Only `trivet import` loads it.
  'ioredis',
  // Fastify loads these only for features that a node does not use.
  '@fastify/ajv-compiler',
  '@fastify/fast-json-stringify-compiler',
  'light-my-request',
]

/** Bundles the sources of the checkout at `root`, which may be that of a released version. */
export async function bundleExecutable(paths: {
  readonly root: string
  readonly dist: string
}): Promise<void> {
  const { dist } = paths
  const source = await realpath(join(paths.root, 'src'))
  const files = globSync(entries, { cwd: source }).sort()
  const bundle = await rolldown({
    input: Object.fromEntries(files.map((file) => [file.replace(/\.ts$/, ''), join(source, file)])),
    cwd: paths.root,
    platform: 'node',
    tsconfig: false,
    external,
    transform: { target: 'node26' },
    plugins: [ownPaths(source), packagePaths],
    onLog: (_level, { message }) => {
      throw new Error(message)
    },
  })
  const { output } = await bundle.write({
    dir: dist,
    format: 'esm',
    chunkFileNames: 'cli/chunks/[name]-[hash].js',
    intro: ({ fileName }) => pathFunctions(fileName),
    // Names and lines stay, for stack traces and profiles. Only ASCII, because V8 would keep two bytes for each character.
    minify: { compress: false, mangle: false, codegen: { removeWhitespace: false, asciiOnly: true } },
    comments: false,
    keepNames: true,
    sourcemap: true,
    sourcemapExcludeSources: true,
  })
  await bundle.close()
  const chunks = output.filter((file) => file.type === 'chunk')
  await Promise.all(chunks.map((chunk) => writeLineMap(chunk, { source, dist })))
  await writeFile(join(dist, 'cli/LICENSES.txt'), await licenses(chunks))
  if (existsSync(join(source, assets)))
    await cp(join(source, assets), join(dist, assets), { recursive: true })
  await chmod(join(dist, 'cli/main.js'), 0o755)
}

/** The functions that the two plugins below call. The bundler does not see them, and so leaves their `import.meta` alone. */
function pathFunctions(chunk: string): string {
  const dist = posix.relative(posix.dirname(chunk), '.')
  return [
    `const __distUrl = (path) => new URL('${dist}/' + path, import.meta.url).href;`,
    `const __pathOf = (url) => process.getBuiltinModule('node:url').fileURLToPath(url);`,
  ].join('\n')
}

/** Gives each of our modules the path that it would have in `dist` without bundling. */
function ownPaths(source: string): Plugin {
  return {
    name: 'own paths',
    transform: {
      filter: { id: /\.ts$/, code: /import\.meta\.(url|filename|dirname)/ },
      handler(code, id) {
        const file = relative(source, id).replaceAll(sep, '/').replace(/\.ts$/, '.js')
        const moved = code
          .replaceAll('import.meta.url', `__distUrl('${file}')`)
          .replaceAll('import.meta.filename', `__pathOf(__distUrl('${file}'))`)
          .replaceAll('import.meta.dirname', `__pathOf(__distUrl('${posix.dirname(file)}'))`)
        return { code: moved, map: null }
      },
    },
  }
}

/** The Swagger plugins read files of their own, which stay in the installed packages. */
const packagePaths: Plugin = {
  name: 'package paths',
  transform: {
    filter: { id: /node_modules[\\/]@fastify[\\/]swagger(-ui)?[\\/]/, code: '__dirname' },
    handler(code, id) {
      const directory = `__pathOf(new URL('.', import.meta.resolve('${withinPackages(id)}')))`
      return { code: code.replaceAll('__dirname', directory), map: null }
    },
  },
}

/** The path of a dependency's file, from the name of its package on. */
function withinPackages(path: string): string {
  return path.replaceAll(sep, '/').replace(/^.*node_modules\//, '')
}

/**
 * Keeps only the first mapping of each line, because a running node reads these maps when it logs an error, and must not stall.
 * The sources get the paths that they have in the package, wherever it was built.
 */
async function writeLineMap(
  { fileName, map }: OutputChunk,
  { source, dist }: { readonly source: string; readonly dist: string },
): Promise<void> {
  if (map === null) return
  const directory = join(await realpath(dist), fileName, '..')
  const sources = map.sources.map((path) => {
    if (path === null) throw new Error(`The source map of ${fileName} has a source without a path`)
    const own = relative(source, join(directory, path)).replaceAll(sep, '/')
    const inPackage = own.includes('node_modules/') ? `node_modules/${withinPackages(own)}` : `src/${own}`
    return posix.relative(posix.join('dist', fileName, '..'), inPackage)
  })
  const lines = decode(map.mappings).map(([first]): [number, number, number, number][] =>
    first === undefined || first.length === 1 ? [] : [[0, first[1], first[2], first[3]]],
  )
  const small = { version: 3, sources, names: [], mappings: encode(lines) }
  await writeFile(join(dist, `${fileName}.map`), JSON.stringify(small))
}

/** The name, version and license of every package that has code in the bundle. */
async function licenses(chunks: readonly OutputChunk[]): Promise<string> {
  const packageOf = /^.*node_modules[\\/](@[^\\/]+[\\/])?[^\\/]+/
  const ids = chunks.flatMap(({ moduleIds }) => moduleIds)
  const directories = new Set(ids.flatMap((id) => packageOf.exec(id)?.[0] ?? []))
  const notices = await Promise.all([...directories].map(noticeOf))
  const parts = ['The trivet command contains code of these packages.\n', ...new Set(notices.sort())]
  // This project's license file is the plain text of that license.
  const apache = await readFile(join(import.meta.dirname, '../LICENSE'), 'utf8')
  return [...parts, apache].join(`\n${'-'.repeat(80)}\n\n`)
}

/** Phrases that occur in the full text of a license, but not in a mere link to it. */
const grant =
  /permission is hereby granted|permission to use|redistribution and use|terms and conditions|blue oak model/i

async function noticeOf(directory: string): Promise<string> {
  const manifest = JSON.parse(await readFile(join(directory, 'package.json'), 'utf8'))
  const { name, version, license, repository } = manifest
  const files = (await readdir(directory)).filter((file) => /^(licen[cs]e|notice|copying)/i.test(file))
  const texts = await Promise.all(files.sort().map((file) => readFile(join(directory, file), 'utf8')))
  if (!texts.some((text) => grant.test(text))) texts.push(standardText(manifest))
  const heading = [`${name} ${version}`, license, repository?.url ?? repository].filter(Boolean).join('\n')
  return `${[heading, ...texts.map((text) => text.trim())].join('\n\n')}\n`
}

type Manifest = {
  readonly name: string
  readonly license?: string
  readonly author?: string | { readonly name: string }
}

/** For a package that names its license, but does not ship the text. */
function standardText({ name, license = '', author = `the authors of ${name}` }: Manifest): string {
  if (
    license
      .replace(/^\((.*)\)$/, '$1')
      .split(' OR ')
      .includes('Apache-2.0')
  )
    return 'Used under the Apache License 2.0, whose text is at the end of this file.'
  if (license === 'MIT')
    return `Copyright (c) ${typeof author === 'string' ? author : author.name}\n\n${mitTerms}`
  throw new Error(`${name} has no license text, so it cannot be bundled: add it to "external".`)
}

const mitTerms = `Permission is hereby granted, free of charge, to any person obtaining a copy of this software and associated documentation
files (the "Software"), to deal in the Software without restriction, including without limitation the rights to use, copy,
modify, merge, publish, distribute, sublicense, and/or sell copies of the Software, and to permit persons to whom the Software
is furnished to do so, subject to the following conditions:

The above copyright notice and this permission notice shall be included in all copies or substantial portions of the Software.

THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY OF ANY KIND, EXPRESS OR IMPLIED, INCLUDING BUT NOT LIMITED TO THE WARRANTIES
OF MERCHANTABILITY, FITNESS FOR A PARTICULAR PURPOSE AND NONINFRINGEMENT. IN NO EVENT SHALL THE AUTHORS OR COPYRIGHT HOLDERS BE
LIABLE FOR ANY CLAIM, DAMAGES OR OTHER LIABILITY, WHETHER IN AN ACTION OF CONTRACT, TORT OR OTHERWISE, ARISING FROM, OUT OF OR IN
CONNECTION WITH THE SOFTWARE OR THE USE OR OTHER DEALINGS IN THE SOFTWARE.`

// An optional argument replaces the output directory `dist`.
if (import.meta.main) {
  const root = join(import.meta.dirname, '..')
  await bundleExecutable({ root, dist: process.argv[2] ?? join(root, 'dist') })
}

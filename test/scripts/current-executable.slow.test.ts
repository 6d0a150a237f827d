// `npm start` and the tests never run a stale bundle. The checkout here has one source file, and its build copies that file.

import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { expect, it } from 'vitest'
import { temporaryDirectory } from '../support/cli-process.ts'

const build = `import fs from 'node:fs'
  const source = new URL('../src/cli/main.ts', import.meta.url)
  const text = fs.readFileSync(source, 'utf8')
  if (text === 'broken') throw new Error('a syntax error')
  if (text === 'about to be edited') fs.writeFileSync(source, 'edited')
  fs.mkdirSync(process.argv[2] + '/cli', { recursive: true })
  fs.writeFileSync(process.argv[2] + '/cli/main.js', text)`

async function checkout() {
  const root = await temporaryDirectory()
  const write = (path: string, text: string) => {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), text)
  }
  write('package.json', '{ "type": "module" }')
  write('node_modules/.package-lock.json', '{}')
  write('scripts/build-executable.ts', build)
  write('scripts/build-dashboard.ts', '')
  write('src/cli/main.ts', 'first')
  const script = join(root, 'scripts/current-executable.ts')
  cpSync(join(import.meta.dirname, '../../scripts/current-executable.ts'), script)
  const current: () => string = createRequire(script)(script).currentExecutable
  return { root, script, write, current }
}

it('the executable is rebuilt after a source edit or an npm install, and the previous build stays on disk', async () => {
  const { write, current } = await checkout()
  const first = current()
  expect(current()).toBe(first)
  write('src/cli/main.ts', 'other')
  const second = current()
  expect([first, second].map((file) => readFileSync(file, 'utf8'))).toEqual(['first', 'other'])
  write('node_modules/.package-lock.json', '{ "packages": {} }')
  expect(current()).not.toBe(second)
})

it('the executable is built again if a source file changes during the build, and a failed build throws its error', async () => {
  const { write, current } = await checkout()
  write('src/cli/main.ts', 'about to be edited')
  expect(readFileSync(current(), 'utf8')).toBe('edited')
  write('src/cli/main.ts', 'broken')
  expect(current).toThrow('a syntax error')
})

it('the build of the package leaves its executable for the first start', async () => {
  const { root, script, current } = await checkout()
  execFileSync(process.execPath, [script])
  expect(readFileSync(join(root, 'dist/cli/main.js'), 'utf8')).toBe('first')
  const [hash] = readdirSync(join(root, '.cache/executable'))
  expect(current()).toContain(`/${hash}/`)
})

it("the build scripts are inputs of the executable, but the clone's Node and its global packages are not", async () => {
  const { write, current } = await checkout()
  const first = current()
  for (const path of ['bin/node', 'lib/node_modules/trivet/package.json']) write(`scripts/node/${path}`, '')
  expect(current()).toBe(first)
  write('scripts/build-dashboard.ts', '// edited')
  expect(current()).not.toBe(first)
})

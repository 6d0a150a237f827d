// Pastes the examples of docs/rest.md into one shell, in order, and compares their output with the page.

import { execFile } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { routeTemplateOf } from '../../src/api/codec/url.ts'
import { secrets } from '../support/bootstrap.ts'
import { examplesFor, textOf } from '../support/manual-blocks.ts'
import { nameOf } from '../support/openapi-requests.ts'
import { type OpenApiFixture, startOpenApiFixture } from './openapi-fixture.ts'

const page = readFileSync(resolve(import.meta.dirname, '../../docs/rest.md'), 'utf8')

/** Converts documented output to a pattern, in which `...` matches any text within one line. */
function patternOf(shown: string): RegExp {
  const parts = shown.trimEnd().split('...')
  return new RegExp(`^${parts.map((part) => part.replace(/[.*+?^${}()|[\]\\]/g, '\\$&')).join('.*')}$`)
}

let fixture: OpenApiFixture

beforeAll(async () => {
  fixture = await startOpenApiFixture({ isEmpty: true })
})

afterAll(() => fixture.close())

// The example of a watch ends only with the node's next `progress` event, which can take 5 s.
test('every example in docs/rest.md prints the documented output', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'trivet-rest-'))
  onTestFinished(() => rm(directory, { recursive: true }))
  await mkdir(join(directory, 'data'))
  await writeFile(join(directory, 'data/admin.token'), secrets.admin)
  const all = examplesFor(import.meta.filename)
  expect(all.length).toBeGreaterThan(10)
  const session = all
    .map(({ text }) => text.replaceAll('http://127.0.0.1:7001', fixture.api.address.url))
    .join("printf '\\0'\n")
  const { stdout, stderr } = await promisify(execFile)('bash', ['-ec', session], { cwd: directory })
  expect(stderr).toBe('')
  const outputs = stdout.split('\0')
  for (const [index, { line, prints = '' }] of all.entries())
    expect.soft(outputs[index]?.trimEnd(), `docs/rest.md:${line}`).toMatch(patternOf(prints))
})

test('the compare-and-swap in docs/rest.md writes nothing after a failed read', async () => {
  const cwd = await mkdtemp(join(tmpdir(), 'trivet-rest-'))
  onTestFinished(() => rm(cwd, { recursive: true }))
  const swap = textOf('docs/rest.md', 'Write only if a key is unchanged', 'sh').replaceAll(
    'cart/7',
    'missing',
  )
  const env = { ...process.env, URL: fixture.api.address.url, TOKEN: secrets.admin }
  const script = `${/^kv\(\).*/m.exec(page)}\n${swap}`
  const { stdout } = await promisify(execFile)('bash', ['-c', script], { cwd, env })
  expect(stdout.match(/\[\d+\]$/gm)).toEqual(['[404]', '[400]', '[400]'])
})

test('docs/rest.md documents every error code', async () => {
  const { errorCodes } = await import('../../src/protocol/errors.ts')
  // `invalid-store` is excluded, because only a closed store handle of the SDK has this code.
  for (const code of errorCodes.filter((one) => one !== 'invalid-store'))
    expect(page).toContain(`\`${code}\``)
})

/**
 * Returns the routes that the OpenAPI document leaves out: the document itself, and the web pages without the
 * files that they load.
 */
function pagesOfRoutes(): readonly string[] {
  const folder = resolve(import.meta.dirname, '../../src/api/routes')
  const texts = readdirSync(folder).map((file) => readFileSync(resolve(folder, file), 'utf8'))
  const documented = new Set(fixture.operations.map(({ path }) => path))
  const urls = texts
    .flatMap((text) =>
      Array.from(text.matchAll(/\burl: '(\/[^']*)'/g), ([, url = '']) => routeTemplateOf(url)),
    )
    .filter((url) => !documented.has(url))
  const isLoaded = (url: string) => urls.some((page) => url.startsWith(`${page}/`))
  // `/docs` is not in the route files, because a plugin adds it.
  return ['/docs', ...urls.filter((url) => !isLoaded(url))]
}

test('docs/rest.md lists exactly the routes that a node serves', () => {
  const [, rows = ''] = /^## All routes\n(.*?)\n## /ms.exec(page) ?? []
  const documentedRoutes = Array.from(
    rows.matchAll(/^\| `([A-Z, ]+) (\S+)`/gm),
    ([, methods = '', path = '']) => methods.split(', ').map((method) => `${method} ${path}`),
  ).flat()
  const all = [...fixture.operations.map(nameOf), ...pagesOfRoutes().map((path) => `GET ${path}`)]
  expect(documentedRoutes.sort()).toEqual(all.sort())
})

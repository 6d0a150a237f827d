// npm installs the adapters beside any version of their libraries. This tests the versions that would otherwise
// fail silently, with stand-ins for those libraries.

import { mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { AbstractLevel } from 'abstract-level'
import { expect, it, onTestFinished } from 'vitest'
import { TrivetLevel } from '../../src/adapters/level.ts'
import { openBuildOutput } from '../../src/adapters/next/build-output.ts'
import type { Client } from '../../src/sdk/index.ts'
import { temporaryDirectory } from '../support/cli-process.ts'

it.each([
  ['14.2.35', false],
  ['15.5.9', false],
  ['16.4.0', false],
  ['16.5.0', true],
  ['17.0.0-canary.1', true],
])('the Next.js adapter marks a stale page by its cacheControl on %s: %s', async (version, expected) => {
  const app = await temporaryDirectory()
  for (const [path, text] of Object.entries({
    '.next/BUILD_ID': 'build',
    '.next/server/index.js': '',
    '.next/required-server-files.json': '{"config":{}}',
    'node_modules/next/package.json': JSON.stringify({ version }),
    'node_modules/next/dist/server/lib/incremental-cache/file-system-cache.js': 'exports.default = class {}',
  })) {
    await mkdir(dirname(join(app, path)), { recursive: true })
    await writeFile(join(app, path), text)
  }
  const build = openBuildOutput({ serverDistDir: join(app, '.next/server') }, (error) => {
    throw error
  })
  expect(build).toMatchObject({ id: 'build', nextUsesEntryCacheControl: expected })
})

it('TrivetLevel refuses abstract-level 1, and says what to install', () => {
  Object.assign(AbstractLevel.prototype, { nextTick: process.nextTick })
  onTestFinished(() => void Reflect.deleteProperty(AbstractLevel.prototype, 'nextTick'))
  expect(() => new TrivetLevel({ client: {} as Client })).toThrow('npm install abstract-level@3')
})

// The version that the code reports.

import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { version } from '../../src/runtime/version.ts'
import { temporaryDirectory } from '../support/cli-process.ts'

const root = join(import.meta.dirname, '../..')

it('src/runtime/version.ts names the version of package.json', () => {
  expect(version).toBe(JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')).version)
})

it('a build keeps its version when the clone moves to another one', async () => {
  const clone = await temporaryDirectory()
  const built = join(clone, 'dist/runtime/version.ts')
  cpSync(join(root, 'src/runtime/version.ts'), built)
  writeFileSync(join(clone, 'package.json'), '{ "type": "module", "version": "99.0.0" }')
  expect((await import(built)).version).toBe(version)
})

// Checks that every public name of the last release still exists. New names are allowed.

import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { surfaceOf } from './surface.ts'
import { lastRelease } from './versions.ts'

/** The names that are gone. Each has a row in the changelog's table of breaking changes. */
const removed = ['trivet deploy --install-only']

it('every route, field, command, flag, metric and export of the last release still exists', async () => {
  const released = await readFile(join(import.meta.dirname, `fixtures/${lastRelease}-surface.txt`), 'utf8')
  const today = new Set(await surfaceOf(join(import.meta.dirname, '../..')))
  expect(
    released
      .trimEnd()
      .split('\n')
      .filter((fact) => !today.has(fact)),
  ).toEqual(removed)
})

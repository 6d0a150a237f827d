// Tests how V8's heap grows. Each case runs in its own process, because V8's settings apply to a whole
// process.

import { execFile } from 'node:child_process'
import { readFile, writeFile } from 'node:fs/promises'
import { stripTypeScriptTypes } from 'node:module'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { CollectionRate } from '../../../src/cli/server/heap.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'

/**
 * Compiles heap.ts to JavaScript, because a TypeScript loader would create more objects than the tested code.
 */
async function compiled(): Promise<string> {
  const path = join(await temporaryDirectory(), 'heap.mjs')
  const source = await readFile(join(import.meta.dirname, '../../../src/cli/server/heap.ts'), 'utf8')
  await writeFile(path, stripTypeScriptTypes(source))
  return path
}

/**
 * Returns the upper quartile of the young generation's size, in MB, in a process that runs `first` and then creates
 * many surviving objects. The peak would not do, because the size can briefly double while V8 copies objects.
 */
async function usualYoungMb(first: string, module: string): Promise<number> {
  const script = `
    import { getHeapSpaceStatistics } from 'node:v8'
    import { setImmediate as soon } from 'node:timers/promises'
    import { adaptHeapToLoad, stopYoungGenerationGrowth } from ${JSON.stringify(module)}
    const size = () => getHeapSpaceStatistics().find((space) => space.space_name === 'new_space').space_size
    ${first}
    const kept = []
    const sizes = []
    for (let turn = 0; turn < 450; turn++) {
      for (let n = 0; n < 10_000; n++) kept[(turn * 7919 + n) % 100_000] = { turn, n: [n] }
      sizes.push(size())
      // After a full collection, V8 reports only a part of the space as committed.
      if (turn % 100 === 99) gc()
      await soon()
    }
    console.log(sizes.slice(50).toSorted((a, b) => a - b)[300] / 1e6)
  `
  // Otherwise V8 sometimes moves this allocation to the old generation, and the young one stops growing by itself.
  const flags = ['--expose-gc', '--no-allocation-site-pretenuring', '--input-type=module']
  const { stdout } = await promisify(execFile)(process.execPath, [...flags, '-e', script])
  return Number(stdout)
}

it("V8's young generation stays small at startup, and grows only to a limit under load", async () => {
  const module = await compiled()
  expect(await usualYoungMb('stopYoungGenerationGrowth()', module)).toBeLessThan(8)
  const bounded = await usualYoungMb('adaptHeapToLoad()', module)
  expect(bounded).toBeGreaterThan(8)
  expect(bounded).toBeLessThan(35)
  expect(await usualYoungMb('', module)).toBeGreaterThan(bounded)
}, 30_000)

it('every V8 flag that the server sets exists in the running version of Node.js', async () => {
  const source = await readFile(join(import.meta.dirname, '../../../src/cli/server/heap.ts'), 'utf8')
  const flags = source.match(/(?<=setFlagsFromString\(.--(?:no-)?)(?!no-)[a-z-]+/g) ?? []
  const { stdout } = await promisify(execFile)(process.execPath, ['--v8-options'])
  expect(flags.length).toBeGreaterThan(3)
  expect(flags.filter((flag) => !stdout.includes(`  --${flag} (`))).toEqual([])
})

it('the server considers garbage collection frequent if the last three collections happened within two seconds', () => {
  const rate = new CollectionRate(3, 2000)
  const isFrequent = [0, 1000, 1999, 2500, 4500, 4600, 4700].map((at) => {
    rate.add(at)
    return rate.isFrequent
  })
  expect(isFrequent).toEqual([false, false, true, true, false, false, true])
})

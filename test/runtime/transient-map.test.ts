// Tests `TransientMap`: it behaves like a Map, and keeps its entries out of V8's old generation.

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { TransientMap } from '../../src/runtime/transient-map.ts'

it('a TransientMap has the same entries in the same order as a Map after thousands of sets and deletes', () => {
  const ours = new TransientMap<number, string>()
  const theirs = new Map<number, string>()
  for (let n = 0; n < 5000; n++) {
    for (const map of [ours, theirs]) {
      map.set(n, `value ${n}`)
      if (n % 50 !== 0) map.delete(n - 7)
    }
  }
  expect([...ours.values()]).toEqual([...theirs.values()])
  expect([ours.size, ours.get(43), ours.get(44)]).toEqual([theirs.size, 'value 43', undefined])
})

it("entries deleted from a TransientMap are freed by V8's minor garbage collections, unlike those deleted from a Map", async () => {
  const module = new URL('../../src/runtime/transient-map.ts', import.meta.url)
  const script = `
    import { getHeapSpaceStatistics } from 'node:v8'
    import { TransientMap } from '${module}'
    const old = () => getHeapSpaceStatistics().find((space) => space.space_name === 'old_space').space_used_size
    const growth = (map) => {
      gc()
      const before = old()
      for (let n = 0; n < 50_000; n++) {
        map.set(n, new Array(30).fill(n))
        map.delete(n - 64)
      }
      gc({ type: 'minor' })
      gc({ type: 'minor' })
      return old() - before
    }
    console.log(growth(new TransientMap()) / growth(new Map()))
  `
  const flags = ['--expose-gc', '--initial-old-space-size=256', '--input-type=module']
  const { stdout } = await promisify(execFile)(process.execPath, [...flags, '-e', script])
  expect(Number(stdout)).toBeLessThan(0.2)
})

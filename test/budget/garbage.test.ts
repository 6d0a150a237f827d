// In a process of its own, because a warning is printed only once, and collections concern the whole process.

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'

it('collects garbage by incremental marking, and prints no warning', async () => {
  const script = `
    import { constants, PerformanceObserver } from 'node:perf_hooks'
    import { setImmediate as turn } from 'node:timers/promises'
    import { collectInSteps } from ${JSON.stringify(new URL('../../src/budget/garbage.ts', import.meta.url).href)}
    const garbage = new WeakRef({})
    await turn()
    const kinds = []
    new PerformanceObserver((list) => kinds.push(...list.getEntries().map(({ detail }) => detail.kind))).observe({ type: 'gc' })
    await collectInSteps()
    while (!kinds.includes(constants.NODE_PERFORMANCE_GC_MAJOR)) await turn()
    console.log(garbage.deref() === undefined, kinds.includes(constants.NODE_PERFORMANCE_GC_INCREMENTAL))
  `
  const output = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', script])
  expect(output).toEqual({ stdout: 'true true\n', stderr: '' })
})

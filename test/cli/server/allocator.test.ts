// Tests that a node's process gets the allocator settings however it was started, and keeps its process id.

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { allocatorSettings } from '../../../src/cli/server/allocator.ts'

const module = new URL('../../../src/cli/server/allocator.ts', import.meta.url).href
const names = Object.keys(allocatorSettings)
const flag = '--max-old-space-size=300'

/**
 * Runs a process that reports its id, whether it has its Node flag, and its settings, before and after it
 * calls `configureAllocator`.
 */
async function reportedSettings(environment: NodeJS.ProcessEnv): Promise<readonly unknown[]> {
  const script = `
    import { configureAllocator } from ${JSON.stringify(module)}
    const settings = ${JSON.stringify(names)}.map((name) => process.env[name] ?? 'none')
    console.log(JSON.stringify([process.pid, process.execArgv.includes('${flag}'), ...settings]))
    configureAllocator()`
  const url = `data:text/javascript,${encodeURIComponent(script)}`
  const env = { ...process.env, ...environment }
  const { stdout } = await promisify(execFile)(process.execPath, [flag, '--import', url, '--eval', '0'], {
    env,
  })
  return stdout
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line))
}

it('the server re-executes itself with its memory allocator settings only on Linux, and keeps its pid and flags', async () => {
  const pid = expect.any(Number)
  const lines = await reportedSettings({})
  expect(lines).toEqual([
    [pid, true, 'none', 'none'],
    ...(process.platform === 'linux' ? [[pid, true, ...Object.values(allocatorSettings)]] : []),
  ])
  expect(new Set(lines.map((line) => (Array.isArray(line) ? line[0] : undefined))).size).toBe(1)
})

it('keeps allocator settings that the user has chosen', async () => {
  expect(await reportedSettings({ MALLOC_MMAP_THRESHOLD_: '65536' })).toEqual([
    [expect.any(Number), true, '65536', 'none'],
  ])
})

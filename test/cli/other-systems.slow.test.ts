// Tests Trivet on other systems and unfit disks, which a preloaded script imitates.

import { execFile } from 'node:child_process'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { temporaryDirectory, trivet } from '../support/cli-process.ts'
import { freePorts } from '../support/ports.ts'

const run = promisify(execFile)

function imitating(patch: string): Record<string, string> {
  const script = `import fs from 'node:fs'; import module from 'node:module'
    const failing = (code) => async () => { throw Object.assign(new Error(code), { code }) }
    ${patch}
    module.syncBuiltinESMExports()`
  return { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(script)}` }
}

it.each([
  [
    'opens every file to all users',
    'const { stat } = fs.promises; fs.promises.stat = async (path) => Object.assign(await stat(path), { mode: 0o100777 })',
  ],
  ['has no hard links', "fs.promises.link = failing('EPERM')"],
  [
    'cannot sync a directory',
    "const { open } = fs.promises; fs.promises.open = async (...args) => Object.assign(await open(...args), { sync: failing('EINVAL') })",
  ],
])('trivet dev writes no secret to a file system that %s, and names --data', async (reason, patch) => {
  const cwd = await temporaryDirectory()
  const port = await freePorts(6)
  const { status, stderr } = await trivet(['dev', '--http-port', `${port}`, '--p2p-port', `${port + 3}`], {
    cwd,
    env: imitating(patch),
  })
  expect([status, stderr]).toEqual([1, expect.stringMatching(`${reason}: .* --data`)])
  expect(await readdir(join(cwd, 'data'))).toEqual([])
})

it('trivet chaos on a full disk names TMPDIR, and does not exit with the status of a violation', async () => {
  const env = imitating('fs.statfsSync = () => ({ bavail: 255, bsize: 2 ** 20 })')
  const { status, stderr } = await trivet(['chaos', '--seconds', '5', '--faults', 'none'], { env })
  expect([status, stderr]).toEqual([5, expect.stringMatching(/255 MiB free.*TMPDIR/)])
})

it('simulate works with the paths of Windows, and without /proc makes one report, without DNS lookups', async () => {
  const source = new URL('../../src/', import.meta.url)
  const env = imitating(`
    module.registerHooks({ resolve: (name, context, next) =>
      next(name === 'node:path' && ['node', 'store', 'testing'].some((folder) => context.parentURL.startsWith("${source}" + folder)) ? 'node:path/win32' : name) })
    const { existsSync } = fs
    fs.existsSync = (path) => !String(path).startsWith('/proc') && existsSync(path)`)
  const program = `
    import { simulate } from "${source}testing/index.ts"
    process.report.getReport = () => (console.log('excludeNetwork ' + process.report.excludeNetwork), {})
    await simulate({ seeds: 1 }, async (cluster) => {
      const store = cluster.client().store('default')
      await store.set('key', 'kept')
      for (const node of ['n1', 'n2', 'n3']) await cluster.kill(node)
      for (const node of ['n1', 'n2', 'n3']) await cluster.restart(node)
      console.log(await store.getText('key'))
    })`
  expect((await run(process.execPath, ['-e', program], { env })).stdout).toBe('excludeNetwork true\nkept\n')
})

it('git checks shell scripts out with LF, whatever core.autocrlf says', async () => {
  const { stdout } = await run('git', ['check-attr', 'eol', 'deploy/certificates.sh'])
  expect(stdout).toContain('eol: lf')
})

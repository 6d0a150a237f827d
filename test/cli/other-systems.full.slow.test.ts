// Tests Trivet on other systems and unfit disks, which a preloaded script imitates.

import { execFile } from 'node:child_process'
import { readdir, writeFile } from 'node:fs/promises'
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

const unfitFileSystems = [
  [
    'opens every file to all users',
    'const { stat } = fs.promises; fs.promises.stat = async (path) => Object.assign(await stat(path), { mode: 0o100777 })',
  ],
  ['has no hard links', "fs.promises.link = failing('EPERM')"],
  [
    'cannot sync a directory',
    "const { open } = fs.promises; fs.promises.open = async (...args) => Object.assign(await open(...args), { sync: failing('EINVAL') })",
  ],
] as const

it.each(unfitFileSystems)(
  'trivet dev writes no secret to a file system that %s, and names --data',
  async (reason, patch) => {
    const cwd = await temporaryDirectory()
    const port = await freePorts(6)
    const { status, stderr } = await trivet(['dev', '--http-port', `${port}`, '--p2p-port', `${port + 3}`], {
      cwd,
      env: imitating(patch),
    })
    expect([status, stderr]).toEqual([1, expect.stringMatching(`${reason}: .* --data`)])
    expect(await readdir(join(cwd, 'data'))).toEqual([])
  },
)

it.each(unfitFileSystems.slice(0, 2))(
  'trivet keygen and an embedded node name a file system that %s',
  async (reason, patch) => {
    const options = { cwd: await temporaryDirectory(), env: imitating(patch) }
    const { status, stderr } = await trivet(['keygen'], options)
    expect([status, stderr]).toEqual([1, expect.stringMatching(`${reason}: .* --data`)])
    const port = await freePorts(2)
    const config = {
      cluster: 'unfit',
      secret: 's'.repeat(40),
      stores: { default: {} },
      nodes: { n1: { data: 'n1', http: `http://127.0.0.1:${port}`, p2p: `/ip4/127.0.0.1/tcp/${port + 1}` } },
      tokens: [{ name: 'admin', admin: true, secret: 'a'.repeat(40) }],
    }
    await writeFile(join(options.cwd, 'cluster.yml'), JSON.stringify(config))
    const program = `
    import { Node } from "${new URL('../../src/embedded/node.ts', import.meta.url)}"
    await Node.start({ config: 'cluster.yml', node: 'n1' }).catch((error) => console.log(error.message))`
    expect((await run(process.execPath, ['-e', program], options)).stdout).toMatch(
      new RegExp(`${reason}: .* option data`),
    )
  },
)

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

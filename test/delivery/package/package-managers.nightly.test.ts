// Follows docs/getting-started.md with the latest npm, pnpm, Yarn and Bun, whose defaults keep changing.

import { mkdir, mkdtemp, readFile, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { beforeAll, expect, it } from 'vitest'
import { textOf } from '../../support/manual-blocks.ts'
import { commitAll, root, run, works } from './package-user.ts'

const folder = await mkdtemp(join(tmpdir(), 'trivet-managers-'))
const clone = join(folder, 'trivet')
const page = 'docs/getting-started.md'
const byTarball = textOf(page, 'From a tarball', 'sh')
const byGit = textOf(page, 'From a git URL', 'sh')
const markdown = await readFile(join(root, page), 'utf8')
const env = {
  ...process.env,
  PATH: [join(folder, 'tools/node_modules/.bin'), dirname(process.execPath), process.env['PATH']].join(
    delimiter,
  ),
  YARN_ENABLE_TELEMETRY: '0',
  YARN_NPM_REGISTRY_SERVER: (await run('npm', ['config', 'get', 'registry'])).stdout.trim(),
}

/** Runs a script in a new project next to the clone, and returns the project's directory. */
async function inNewProject(name: string, script: string, manifest = {}): Promise<string> {
  const cwd = join(folder, name)
  await mkdir(cwd)
  await writeFile(join(cwd, 'package.json'), JSON.stringify(manifest))
  // Only standard error becomes part of a failure's message.
  await run('sh', ['-ec', `exec >&2\n${script}`], { cwd, env, maxBuffer: 1e8 })
  return cwd
}

/** Reads a package manager's row of the page's table. */
function rowOf(manager: string) {
  const row = new RegExp(`^\\| \`(${manager} add .*?)\` +\\| (?:none|\`(.*?)\` in \`(.*?)\`)`, 'm')
  const [, command, setting, file] = row.exec(markdown) ?? expect.fail(`${page} has no row for ${manager}`)
  return { command, configure: file === undefined ? '' : `echo '${setting}' > ${file}` }
}

beforeAll(async () => {
  await commitAll(clone)
  await inNewProject('tools', 'npm install npm pnpm @yarnpkg/cli-dist bun', {
    allowScripts: { bun: true, pnpm: true },
  })
  // This also builds the tarball for the other package managers.
  await inNewProject('npm', byTarball)
})

it('npm builds and installs the tarball', () => works(join(folder, 'npm')))

it('npm installs from a git URL', async () => {
  await works(await inNewProject('git', byGit.replace('/path/to/trivet', clone)))
})

it.each(['pnpm', 'yarn', 'bun'])('%s installs the tarball', async (manager) => {
  const { command, configure } = rowOf(manager)
  const project = await inNewProject(manager, `${configure}\n${command}\n${manager} trivet --version`)
  // pnpm puts a shell script into `.bin`, which Node cannot run.
  await works(project, 'node_modules/trivet/dist/cli/main.js')
})

it("a command that fails under Yarn's Plug'n'Play names the missing setting", async () => {
  const script = `${rowOf('yarn').command}\nyarn trivet init n1=127.0.0.1`
  await expect(inNewProject('pnp', script)).rejects.toThrow('set "nodeLinker: node-modules"')
})

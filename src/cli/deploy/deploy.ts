// `trivet deploy`: gathers the facts, computes the plan, prints it, and runs its steps.

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { findingText } from '../../protocol/diagnosis.ts'
import { shellWord } from '../../protocol/shell-word.ts'
import { parseToken } from '../client/connection.ts'
import { shortPath, tokenReadingExpression } from '../shell.ts'
import { escapeControls } from '../terminal-text.ts'
import { openRelease } from './archive.ts'
import { type Directory, readDirectory } from './directory.ts'
import { Fleet } from './fleet.ts'
import { servingCluster } from './health.ts'
import { scratchDirectory, shippedFile } from './local.ts'
import { type Plan, plan } from './plan.ts'
import type { Situation, Wishes } from './situation.ts'
import { stepText } from './step-text.ts'
import { type Run, runStep } from './steps.ts'

type DeployOptions = Wishes & {
  readonly directory: string
  /** See `readDirectory`. */
  readonly selection: readonly string[]
  readonly dryRun?: boolean | undefined
  readonly timeoutMs: number
}

/** Rejects with a message for the operator. */
export async function deploy(options: DeployOptions): Promise<void> {
  const scratch = scratchDirectory()
  const files = await readDirectory(options.directory, options.selection)
  const directory = options.installOnly ? withSecretOfScript(files) : files
  const release = await openRelease({ file: options.package, node: directory.node, scratch })
  using fleet = new Fleet(directory, options.timeoutMs)
  const machines = await fleet.connect()
  const ids: Situation['release']['ids'] = {}
  for (const { arch } of machines) if (arch !== undefined) ids[arch] ??= await release.idFor(arch)
  const situation: Situation = {
    wishes: options,
    directory,
    release: { ...release, ids },
    unitText: shippedFile('trivet.service'),
    machines,
    survey: await fleet.settledSurvey(),
    now: Date.now(),
  }
  const { refusals, steps, notes } = plan(situation)
  if (refusals.length > 0) throw new Error([...refusals, 'Nothing was changed.'].join('\n'))
  print(steps.length === 0 ? 'The machines match the directory, so there is nothing to do.' : 'The plan:')
  for (const [index, step] of steps.entries())
    print(`${String(index + 1).padStart(3)}. ${stepText(step, situation)}`)
  for (const note of notes) print(note)
  if (options.dryRun) return
  const run = { situation, fleet, release, scratch, certificates: new Map() }
  await runSteps(steps, run)
  if (options.installOnly)
    for (const { id, ssh } of machines) print(`${id} is started on ${ssh.replace(/^root@/, '')}`)
  else await printResult(run)
}

/** A caller of `install.sh` asks for a bootstrap by passing the secret, and may have no `deploy.yml`. */
function withSecretOfScript(directory: Directory): Directory {
  const secret = process.env['TRIVET_ADMIN_TOKEN']
  if (!secret) return directory
  return {
    ...directory,
    adminToken: parseToken(secret, 'TRIVET_ADMIN_TOKEN'),
    bootstrap: directory.bootstrap ?? true,
  }
}

async function runSteps(steps: Plan['steps'], run: Run): Promise<void> {
  for (const [index, step] of steps.entries()) {
    print(`${index === 0 ? '\n' : ''}[${index + 1}/${steps.length}] ${stepText(step, run.situation)}`)
    try {
      await runStep(step, run)
    } catch (error) {
      if (error instanceof Error)
        error.message += `\nStopped at step ${index + 1}. Mend the cause, and run the same command again.`
      throw error
    }
  }
}

async function printResult({ fleet, situation: { directory } }: Run): Promise<void> {
  const cluster = servingCluster(await fleet.settledSurvey())
  if (cluster === undefined)
    throw new Error('The machines are up to date, but no node reports a leader: run trivet status.')
  const { members, leader, findings = [] } = cluster
  const healthy = members.filter((member) => member.healthy).length
  print(`\n${leader} leads. Healthy members: ${healthy} of ${members.length}.`)
  for (const finding of findings) print(findingText(finding))
  const ca = join(directory.authority.directory, 'ca.crt')
  const token = join(directory.path, 'admin.token')
  print('To reach the cluster:')
  print(`  export TRIVET_ENDPOINTS=${shellWord(members.map(({ http }) => http).join(' '))}`)
  if (existsSync(ca)) print(`  export TRIVET_CA=${shellWord(shortPath(ca))}`)
  if (existsSync(token)) print(`  export TRIVET_TOKEN=${tokenReadingExpression(token)}`)
  print('  trivet status')
}

function print(text: string): void {
  process.stdout.write(`${escapeControls(text)}\n`)
}

// `trivet chaos`: parses the flags. The chaos runner is loaded only when this command runs.

import { randomInt } from 'node:crypto'
import type { Command } from 'commander'
import { requireSupportedPlatform } from '../../runtime/platform.ts'
import { helpExample, wholeNumberParser } from '../flags.ts'

type ChaosFlags = {
  readonly seconds?: number
  readonly nodes?: number
  readonly seed?: number
  readonly faults: string
  readonly rate?: number
  readonly clients?: number
  readonly threads?: number
  readonly heavy?: boolean
  readonly report: string
  readonly history?: string
}

/** Adds `trivet chaos`. Calls `setExitStatus` with the exit status of the run. */
export function addChaosCommand(program: Command, setExitStatus: (status: number) => void): void {
  const chaosCommand = program
    .command('chaos')
    .summary('run a temporary cluster, and optionally your command, under faults')
    .description(
      'Starts node processes on this machine, injects one fault after another, checks what clients saw, and writes an HTML report. ' +
        'A command gets TRIVET_ENDPOINTS, TRIVET_TOKEN, TRIVET_REDIS_URL and REDIS_URL, and decides the exit status.',
    )
    .argument('[command...]', 'command to run under the faults, after --')
    .option(
      '--seconds <count>',
      'duration of the faults (default: 60, or until the command ends)',
      wholeNumberParser(5, 86_400),
    )
    .option('--nodes <count>', 'number of nodes (default: 3)', wholeNumberParser(3, 9))
    .option('--seed <number>', 'seed of the fault schedule (default: random)', wholeNumberParser(0, 2 ** 31))
    .option('--faults <names>', 'comma-separated faults, none or all', 'all')
    .option(
      '--rate <count>',
      'calls per second of the built-in clients (default: 60, or 20 with a command)',
      wholeNumberParser(1, 10_000),
    )
    .option(
      '--clients <count>',
      'number of built-in clients (default: 8, or 4 with a command)',
      wholeNumberParser(1, 500),
    )
    .option('--threads <count>', 'client threads per node (default: 0)', wholeNumberParser(0, 8))
    .option('--heavy', 'for a large machine: more nodes, threads, calls and listings, and longer faults')
    .option('--report <file>', 'file for the HTML report', 'chaos-report.html')
    .option('--history <file>', 'file for the calls of the built-in clients, as JSON lines')
    .addHelpText('after', () => faultHelp + helpExample('chaos --faults kill,partition -- npm test'))
    .action(async (command: readonly string[], { report, history, ...flags }: ChaosFlags) => {
      requireSupportedPlatform()
      const faults = await parseFaults(flags.faults, chaosCommand)
      const given = { ...flags, faults, ...(command.length > 0 && { command }) }
      const { profileOf } = await import('../../testing/chaos/profiles.ts')
      const { runInTerminal } = await import('../../testing/chaos/terminal.ts')
      setExitStatus(
        await runInTerminal(
          { seed: randomInt(1, 1_000_000), ...profileOf(given).flags, ...given },
          { report, history },
        ),
      )
    })
  let faultHelp = ''
  program.hook('preSubcommand', async (_program, subcommand) => {
    if (subcommand !== chaosCommand) return
    const { faults } = await import('../../testing/chaos/faults/faults.ts')
    faultHelp = `\nFaults:\n${faults.map(({ name, description }) => `  ${name.padEnd(11)} ${description}\n`).join('')}`
  })
}

async function parseFaults(text: string, command: Command): Promise<readonly string[] | 'all'> {
  if (text === 'all') return text
  if (text === 'none') return []
  const { faults } = await import('../../testing/chaos/faults/faults.ts')
  const knownNames = faults.map(({ name }) => name)
  const names = text.split(',').map((name) => name.trim())
  const unknownName = names.find((name) => !knownNames.includes(name))
  if (unknownName !== undefined)
    command.error(
      `--faults must be none, all or some of ${knownNames.join(', ')}; "${unknownName}" is unknown.`,
    )
  return [...new Set(names)]
}

// Stops a command whose user typed a flag that prevents writes, if npm or another flag has swallowed it.

import type { Command } from 'commander'
import { describeProcess } from './describe-process.ts'

const protectingFlags = ['--dry-run', '--check', '--if-absent']

/** The commands of npm that pass arguments on. `npm publish --dry-run` means only npm itself. */
const npmRunCommands = ['run', 'run-script', 'start', 'exec']

/** Call it after all commands have been added. `args` is the whole command line. */
export function refuseLostFlags(command: Command, args: readonly string[]): void {
  for (const child of command.commands) refuseLostFlags(child, args)
  const ownFlags = protectingFlags.filter((flag) => command.options.some(({ long }) => long === flag))
  // Commander gives the next word to a flag that needs a value, as in `--prefix $UNSET --dry-run`.
  for (const option of command.options)
    command.on(`option:${option.name()}`, (value: string) => {
      if (value !== '--dry-run' && !ownFlags.includes(value)) return
      if (args.some((word, at) => word === option.long && args[at + 1] === value))
        command.error(
          `error: ${option.long} has no value before ${value}: give one, or write ${option.long}=${value} if you mean that text`,
        )
    })
  command.hook('preAction', () => {
    // `status --check` protects nothing, because that command only reads.
    if (ownFlags.length === 0 || command.name() === 'status') return
    if (command.getOptionValue('dryRun') || command.getOptionValue('check')) return
    const lostFlag = ['--dry-run', ...ownFlags].find((flag) => isKeptByNpm(flag) && !args.includes(flag))
    if (lostFlag !== undefined) command.error(`error: ${keptByNpmText(lostFlag)}`)
  })
}

/** npm takes each flag before `--` as its own setting, and passes only a variable on. */
export function isKeptByNpm(flag: string): boolean {
  const variable = `npm_config_${flag.slice(2).replaceAll('-', '_')}`
  return (
    process.env[variable] === 'true' &&
    npmRunCommands.includes(process.env['npm_command'] ?? '') &&
    !isPartOfPackaging()
  )
}

/** An `npm run` in a script of `npm publish --dry-run` inherits the variable, and overwrites `npm_command`. */
function isPartOfPackaging(): boolean {
  try {
    for (let pid = process.ppid; pid > 0;) {
      const { parent, command } = describeProcess(pid)
      if (/^npm (publish|pack)( |$)/.test(command)) return true
      pid = parent
    }
    return false
  } catch {
    // An ancestor has ended or is hidden. In doubt, nothing is written.
    return false
  }
}

export function keptByNpmText(flag: string): string {
  return `npm has kept ${flag} for itself, so nothing was done: put -- before the arguments, as in "npm run trivet -- COMMAND ${flag}"`
}

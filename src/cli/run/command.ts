// `trivet run`: starts a command with the keys under a prefix as its environment, and restarts or signals it after a change.

import { constants } from 'node:os'
import { isDeepStrictEqual } from 'node:util'
import { type Command, InvalidArgumentError, Option } from 'commander'
import { connectRemote } from '../../sdk/client.ts'
import { toMilliseconds } from '../../sdk/duration.ts'
import { isLockKey } from '../../sdk/locks/lock-keys.ts'
import type { Mirror, MirrorChange } from '../../sdk/mirror/types.ts'
import type { Entry } from '../../sdk/types.ts'
import { duration, withCluster } from '../client/command.ts'
import { type ConnectionOptions, findConnection, followToken } from '../client/connection.ts'
import { collect, example } from '../flags.ts'
import { warn } from '../ignored-flags.ts'
import { onePrefix, onePrefixOption } from '../prefixes.ts'
import { Supervisor, withSeparatorHint } from '../supervisor.ts'
import { keyList } from '../terminal-text.ts'
import { isVariableName, variablesOf } from './variables.ts'

type Flags = ConnectionOptions & {
  readonly store: string
  readonly prefix: string
  readonly allow?: readonly string[]
  readonly restart?: true
  readonly signal?: NodeJS.Signals
  readonly grace: string
  readonly foreground?: true
}

/** Adds `run`. Calls `end` with the exit status of the command that was run. */
export function addRunCommand(program: Command, end: (status: number) => void): void {
  withSeparatorHint(withCluster(program.command('run'), '30s'))
    .argument('<command...>', 'command to run, after --')
    .option('--store <name>', 'store to use', 'default')
    .addOption(onePrefixOption('the keys with this prefix become variables, named without it'))
    .option(
      '--allow <name>',
      'accept a key with this risky name, such as NODE_OPTIONS; may be repeated',
      allowed,
    )
    .option('--restart', 'restart the command when a variable changes')
    .addOption(
      new Option('--signal <name>', 'send this signal, such as HUP, to the command when a key changes')
        .argParser(signalNamed)
        .conflicts('restart'),
    )
    .option('--grace <duration>', 'time between SIGTERM and SIGKILL, as in a restart', duration, '10s')
    .option(
      '--foreground',
      'let the command open /dev/tty; processes that it starts are then not ended with it',
    )
    .summary('run a command with keys as its environment')
    .description(
      'Reads the keys at one revision, and runs the command without a shell and without TRIVET_TOKEN. Signals and the exit status pass ' +
        'through. During an outage the command keeps running. Names such as PATH, LD_PRELOAD and NODE_OPTIONS are refused, because ' +
        "whoever writes them could run code. No such list is complete, and it does not cover the command's own settings.",
    )
    .addHelpText('after', example('run --prefix config/shop/ --restart -- node server.js'))
    .action(async (words: readonly string[], flags: Flags, command: Command) => {
      end(await run(words, { ...flags, prefix: onePrefix(command) }))
    })
}

async function run(command: readonly string[], flags: Flags): Promise<number> {
  const graceMs = toMilliseconds(flags.grace, 'grace')
  const foreground = flags.foreground === true
  const supervisor = new Supervisor({ command, foreground, remainingGraceMs: graceMs, isServer: true })
  const access = await findConnection(flags, process.env)
  await using client = connectRemote(
    { ...access, token: await followToken(access, flags, process.env) },
    { fewWrites: true },
  )
  const mirror = await client
    .store(flags.store)
    .mirror({ prefix: flags.prefix, signal: supervisor.stopped, onError: reportObstacle })
    .catch((error: unknown) => {
      if (supervisor.stopped.aborted) return undefined
      throw error
    })
  const follows = flags.restart || flags.signal !== undefined
  if (!follows) await client.close()
  if (mirror === undefined || supervisor.stopped.aborted) return supervisor.stoppedStatus

  const read = variableReader(mirror, flags)
  let { values, refusals } = read()
  if (refusals.length > 0) throw new Error(`The command was not started: ${summary(refusals)}.`)
  if (mirror.size === 0) warn(`No key of ${flags.store} has the prefix ${JSON.stringify(flags.prefix)}.`)
  let outdated = new AbortController()
  const onChange = (changes: readonly MirrorChange<Entry>[]): void => {
    if (supervisor.stopped.aborted || !changes.some(isNewContent)) return
    const next = read()
    if (next.refusals.length > 0)
      warn(
        `The command cannot start with the keys of revision ${mirror.revision}, and keeps its variables: ${summary(next.refusals)}.`,
      )
    if (flags.signal !== undefined) supervisor.notify(flags.signal)
    else if (next.refusals.length === 0 && !isDeepStrictEqual(next.values, values)) {
      values = next.values
      if (!outdated.signal.aborted)
        warn(`Restarting the command, because its keys changed at revision ${mirror.revision}.`)
      outdated.abort()
    }
  }
  if (follows) mirror.subscribe(onChange)

  const { TRIVET_TOKEN: _, ...inherited } = process.env
  for (;;) {
    const env = { ...inherited, ...Object.fromEntries(values) }
    const { status, isInterrupted } = await supervisor.run({ env, until: outdated.signal, graceMs })
    if (!isInterrupted) return status
    // Nothing is awaited until the next start, so it has every change that came during the stop.
    outdated = new AbortController()
  }
}

/** Returns a function that gives the present variables, and warns once of each key that it skips. */
function variableReader(mirror: Mirror<Entry>, { allow = [] }: Flags) {
  let known = new Set<string>()
  return () => {
    const variables = variablesOf(mirror, allow)
    const fresh = variables.skipped.filter((key) => !known.has(key))
    known = new Set(variables.skipped)
    if (fresh.length > 0)
      warn(
        `Skipping ${keyList(fresh)}, because the name of a variable must be letters, digits and _, with no digit first.`,
      )
    return variables
  }
}

function isNewContent({ value, previous }: MirrorChange<Entry>): boolean {
  if (isLockKey((value ?? previous)?.key ?? '')) return false
  if (value === undefined || previous === undefined) return true
  return value.contentType !== previous.contentType || Buffer.compare(value.value, previous.value) !== 0
}

function summary(refusals: readonly string[]): string {
  return [...refusals.slice(0, 5), ...(refusals.length > 5 ? [`and ${refusals.length - 5} more`] : [])].join(
    '; ',
  )
}

function reportObstacle(error: unknown): void {
  warn(
    `Changes do not reach the command at present: ${error instanceof Error ? error.message : String(error)}`,
  )
}

function allowed(name: string, before: readonly string[] | undefined): readonly string[] {
  if (!isVariableName(name)) throw new InvalidArgumentError('Must be the whole name of one variable.')
  return collect(name, before)
}

function signalNamed(text: string): NodeJS.Signals {
  const name = `SIG${text.toUpperCase().replace(/^SIG/, '')}`
  if (Object.hasOwn(constants.signals, name)) return name as NodeJS.Signals
  throw new InvalidArgumentError('Must be the name of a signal, such as HUP or USR2.')
}

// `trivet run`: starts a command with the keys under a prefix as its environment, and restarts or signals it
// after a change.

import { constants } from 'node:os'
import { isDeepStrictEqual } from 'node:util'
import { type Command, InvalidArgumentError, Option } from 'commander'
import { messageOf } from '../../protocol/errors.ts'
import { connectRemote } from '../../sdk/client.ts'
import { isLockKey } from '../../sdk/keys/lock-keys.ts'
import type { Mirror, MirrorChange } from '../../sdk/mirror/types.ts'
import type { Entry } from '../../sdk/model/types.ts'
import { toMilliseconds } from '../../sdk/support/duration.ts'
import { durationArgument, withEndpointAndTokenFlags } from '../client/command.ts'
import { type ConnectionOptions, findConnection } from '../client/connection.ts'
import { collectRepeatedFlag, helpExample } from '../flags.ts'
import { warn, warnOfIgnoredFlags } from '../ignored-flags.ts'
import { onePrefix, onePrefixOption } from '../prefixes.ts'
import { Supervisor, withSeparatorHint } from '../supervisor.ts'
import { keyList, printable } from '../terminal-text.ts'
import { debounceWithJitter } from './pacing.ts'
import { isVariableName, refusalsText, type Variables, variablesOf } from './variables.ts'

type Flags = ConnectionOptions & {
  readonly store: string
  readonly prefix: string
  readonly allow?: readonly string[]
  readonly require?: readonly string[]
  readonly restart?: true
  readonly signal?: NodeJS.Signals
  readonly debounce?: string
  readonly jitter?: string
  readonly grace: string
  readonly foreground?: true
}

/**
 * The signals that conventionally ask a server to reload its configuration. If `--signal` sends one and the
 * command dies of it, the user did not mean to end the command, so it is restarted.
 */
const reloadSignals: readonly NodeJS.Signals[] = ['SIGHUP', 'SIGUSR1', 'SIGUSR2']

/** Adds `trivet run`. Calls `setExitStatus` with the exit status of the user's command. */
export function addRunCommand(program: Command, setExitStatus: (exitStatus: number) => void): void {
  withSeparatorHint(withEndpointAndTokenFlags(program.command('run'), '30s'))
    .argument('<command...>', 'command to run, after --')
    .option('--store <name>', 'store to use', 'default')
    .addOption(onePrefixOption('the keys with this prefix become variables, named without it'))
    .option(
      '--allow <name>',
      'accept a key with this risky name, such as NODE_OPTIONS; may be repeated',
      collectVariableName,
    )
    .option(
      '--require <name>',
      'neither start nor restart the command without this key; may be repeated',
      collectVariableName,
    )
    .option('--restart', 'restart the command when a variable changes')
    .addOption(
      new Option('--signal <name>', 'send this signal, such as HUP, to the command when a key changes')
        .argParser(parseSignalName)
        .conflicts('restart'),
    )
    .option(
      '--debounce <duration>',
      'restart or signal only when no key has changed for this long',
      durationArgument,
    )
    .option(
      '--jitter <duration>',
      'also wait a random time up to this, so that instances do not restart together',
      durationArgument,
    )
    .option(
      '--grace <duration>',
      'time between SIGTERM and SIGKILL, as in a restart',
      durationArgument,
      '10s',
    )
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
    .addHelpText('after', helpExample('run --prefix config/shop/ --restart -- node server.js'))
    .action(async (commandWords: readonly string[], flags: Flags, command: Command) => {
      if (!flags.restart && flags.signal === undefined)
        warnOfIgnoredFlags(command, ['debounce', 'jitter'], '--restart or --signal is missing')
      setExitStatus(await run(commandWords, { ...flags, prefix: onePrefix(command) }))
    })
}

async function run(command: readonly string[], flags: Flags): Promise<number> {
  const graceMs = toMilliseconds(flags.grace, 'grace')
  const foreground = flags.foreground === true
  const supervisor = new Supervisor({
    command,
    foreground,
    leftoverProcessGraceMs: graceMs,
    isCommandAServer: true,
  })
  await using client = connectRemote(await findConnection(flags, process.env), {
    usesIdempotencyKeysInsteadOfSession: true,
  })
  const mirror = await client
    .store(flags.store)
    .mirror({ prefix: flags.prefix, signal: supervisor.stopRequest, onError: reportMirrorError })
    .catch((error: unknown) => {
      if (supervisor.stopRequest.aborted) return undefined
      throw error
    })
  const reactsToChanges = flags.restart || flags.signal !== undefined
  if (!reactsToChanges) await client.close()
  if (mirror === undefined || supervisor.stopRequest.aborted) return supervisor.exitStatusIfStopped

  const readVariables = createVariableReader(mirror, flags)
  let { valueByName, refusalReasons } = readVariables()
  if (refusalReasons.length > 0)
    throw new Error(`The command was not started: ${refusalsText(refusalReasons)}.`)
  let restartController = new AbortController()
  const reactToChange = (): void => {
    if (supervisor.stopRequest.aborted) return
    const nextVariables = readVariables()
    const hasUsableChange =
      nextVariables.refusalReasons.length === 0 && !isDeepStrictEqual(nextVariables.valueByName, valueByName)
    if (hasUsableChange) valueByName = nextVariables.valueByName
    if (nextVariables.refusalReasons.length > 0)
      warn(
        `The command cannot start with the keys of revision ${mirror.revision}, and keeps its variables: ${refusalsText(nextVariables.refusalReasons)}.`,
      )
    if (flags.signal !== undefined) supervisor.sendChangeSignal(flags.signal)
    else if (hasUsableChange && !restartController.signal.aborted) {
      warn(`Restarting the command, because its keys changed at revision ${mirror.revision}.`)
      restartController.abort()
    }
  }
  const onChange = debounceWithJitter(reactToChange, {
    debounceMs: flags.debounce === undefined ? 0 : toMilliseconds(flags.debounce, 'debounce'),
    jitterMs: flags.jitter === undefined ? 0 : toMilliseconds(flags.jitter, 'jitter'),
  })
  if (reactsToChanges)
    mirror.subscribe((changes) => {
      if (changes.some(isNewContent)) onChange()
    })

  const { TRIVET_TOKEN: _, ...inheritedEnvironment } = process.env
  for (;;) {
    const env = { ...inheritedEnvironment, ...Object.fromEntries(valueByName) }
    const { exitStatus, wasTerminatedOnRequest, fatalChangeSignal } = await supervisor.run({
      env,
      terminationRequest: restartController.signal,
      graceMs,
    })
    if (fatalChangeSignal !== undefined && reloadSignals.includes(fatalChangeSignal))
      warn(
        `Restarting the command, because it died of the ${fatalChangeSignal} that announced a change: it must handle that signal, and a script must start it with exec.`,
      )
    else if (!wasTerminatedOnRequest) {
      if (fatalChangeSignal !== undefined)
        warn(`The command has ended at the ${fatalChangeSignal} that announced a change.`)
      return exitStatus
    }
    // From here on, a change of the keys causes another restart. Changes that arrived while the command was
    // stopping are already in `valueByName`, so one restart covers them all. Do not add an `await` before the
    // next start, because a change during that wait would cause a needless restart.
    restartController = new AbortController()
  }
}

/**
 * Returns a function that computes the current variables. That function warns once about each skipped key and
 * each null value, and warns if the prefix has no keys.
 */
function createVariableReader(
  mirror: Mirror<Entry>,
  flags: Flags,
): () => Pick<Variables, 'valueByName' | 'refusalReasons'> {
  const { store, prefix, allow = [], require: required = [] } = flags
  let reportedKeys = new Set<string>()
  return () => {
    const { valueByName, skippedKeys, nullKeys, refusalReasons } = variablesOf(mirror, allow)
    const newSkippedKeys = skippedKeys.filter((key) => !reportedKeys.has(key))
    const newNullKeys = nullKeys.filter((key) => !reportedKeys.has(key))
    reportedKeys = new Set([...skippedKeys, ...nullKeys])
    if (newSkippedKeys.length > 0)
      warn(
        `Skipping ${keyList(newSkippedKeys)}, because the name of a variable must be letters, digits and _, with no digit first.`,
      )
    if (newNullKeys.length > 0)
      warn(`The command gets the text "null" for ${keyList(newNullKeys)}: for an empty variable, store "".`)
    if (valueByName.size + skippedKeys.length + refusalReasons.length === 0)
      warn(`No key of ${store} has the prefix ${JSON.stringify(prefix)}.`)
    const missingNames = required.filter((name) => mirror.get(name) === undefined)
    return {
      valueByName,
      refusalReasons: [
        ...missingNames.map((name) => `${printable(prefix + name)} is required, but missing`),
        ...refusalReasons,
      ],
    }
  }
}

function isNewContent({ value, previous }: MirrorChange<Entry>): boolean {
  if (isLockKey((value ?? previous)?.key ?? '')) return false
  if (value === undefined || previous === undefined) return true
  return value.contentType !== previous.contentType || Buffer.compare(value.value, previous.value) !== 0
}

function reportMirrorError(error: unknown): void {
  warn(`Changes do not reach the command at present: ${messageOf(error)}`)
}

function collectVariableName(name: string, earlierNames: readonly string[] | undefined): readonly string[] {
  if (!isVariableName(name)) throw new InvalidArgumentError('Must be the whole name of one variable.')
  return collectRepeatedFlag(name, earlierNames)
}

function parseSignalName(text: string): NodeJS.Signals {
  const name = `SIG${text.toUpperCase().replace(/^SIG/, '')}`
  if (Object.hasOwn(constants.signals, name)) return name as NodeJS.Signals
  throw new InvalidArgumentError('Must be the name of a signal, such as HUP or USR2.')
}

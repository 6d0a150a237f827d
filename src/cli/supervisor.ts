// Runs a user's command for `trivet lock` and `trivet run`: forwards signals to it, and ends all its
// processes on request.

import type { Command } from 'commander'
import { exitStatusOfSignal, ProcessGroup } from './process-group.ts'
import { hasTerminal, ignoreOutputErrors } from './server/signals.ts'

/**
 * The signals that are forwarded to the running command. Before the command has started, any of them cancels
 * the start.
 */
const forwardedSignals = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2', 'SIGALRM'] as const
const terminalSignals: readonly NodeJS.Signals[] = ['SIGINT', 'SIGHUP', 'SIGQUIT']

export type SupervisorOptions = {
  /** The executable and its arguments. */
  readonly command: readonly string[]
  /** Whether the command stays in this process's group, so that it keeps access to the terminal. */
  readonly foreground: boolean
  /**
   * The command may leave child processes behind when it ends. They get SIGTERM, and SIGKILL after this many
   * milliseconds.
   */
  readonly leftoverProcessGraceMs: number
  /**
   * Whether the command is a server. A server gets signals such as SIGHUP alone, without its child processes,
   * because a signal that makes the server reload would kill its workers.
   */
  readonly isCommandAServer: boolean
}

export type RunOptions = {
  readonly env: NodeJS.ProcessEnv
  /** Aborting this signal ends the command: its process group gets SIGTERM, and SIGKILL after `graceMs`. */
  readonly terminationRequest: AbortSignal
  readonly graceMs: number
  /**
   * Called when this process resumes after Ctrl-Z, before any timer has run. If it returns false, the process
   * group is killed instead of resumed.
   */
  readonly mayResume?: () => boolean
}

export type RunResult = {
  /** The command's exit status, as a shell reports it. */
  readonly exitStatus: number
  /**
   * Whether the command was ended because `terminationRequest` aborted. False if this process itself was
   * asked to stop.
   */
  readonly wasTerminatedOnRequest: boolean
  /**
   * `trivet run --signal` sends the command a signal when a key has changed. If that signal has killed the
   * command, this field has its name. Undefined otherwise, and also if this process itself was asked to stop.
   */
  readonly fatalChangeSignal: NodeJS.Signals | undefined
}

/** The state of one run of the command, from its start to its exit. */
type CommandRun = {
  readonly group: ProcessGroup
  readonly terminationRequest: AbortSignal
  readonly mayResume: () => boolean
  /** Who has sent SIGTERM to the command. Undefined if nobody has. */
  terminatedBy: 'supervisor' | 'user' | undefined
  /**
   * The last signal that `sendChangeSignal` sent to tell the command that a key has changed. It is cleared
   * when the user sends the same signal, so that an exit is then not blamed on the change.
   */
  changeSignal: NodeJS.Signals | undefined
}

export class Supervisor {
  readonly #options: SupervisorOptions
  readonly #usesOwnGroup: boolean
  readonly #beganAtTerminal = hasTerminal()
  readonly #stopController = new AbortController()
  #currentRun: CommandRun | undefined

  /** Installs signal handlers for the rest of this process's life. */
  constructor(options: SupervisorOptions) {
    this.#options = options
    this.#usesOwnGroup = !options.foreground && process.platform !== 'win32'
    // Call this before the command starts. As a side effect, it makes Node open standard output and standard
    // error, which switches these pipes to non-blocking mode. The command shares the pipes, so their mode
    // must not change while it runs.
    ignoreOutputErrors()
    for (const signal of forwardedSignals) process.on(signal, () => this.#onSignal(signal))
    if (this.#usesOwnGroup) this.#forwardJobControl()
  }

  /**
   * Aborts when this process must stop. Before the command's first start, every forwarded signal aborts it.
   * Afterwards only a request to stop does, such as SIGINT or SIGTERM.
   */
  get stopRequest(): AbortSignal {
    return this.#stopController.signal
  }

  /** The exit status for this process if a signal stopped it before the command's first start. */
  get exitStatusIfStopped(): number {
    return exitStatusOfSignal(this.stopRequest.reason)
  }

  /**
   * Starts the command, and resolves when its whole process group has ended. Rejects with a message for the
   * user if the command cannot be started.
   */
  async run({ env, terminationRequest, graceMs, mayResume = () => true }: RunOptions): Promise<RunResult> {
    const [executable = '', ...args] = this.#options.command
    const group = await ProcessGroup.start(executable, { args, env, hasOwnGroup: this.#usesOwnGroup })
    const run: CommandRun = {
      group,
      terminationRequest,
      mayResume,
      terminatedBy: undefined,
      changeSignal: undefined,
    }
    this.#currentRun = run
    const killTimers: NodeJS.Timeout[] = []
    const terminateGroup = (ms: number): void => {
      // Send SIGTERM only once, because many applications skip their cleanup at a second SIGTERM.
      if (run.terminatedBy === undefined) group.signal('SIGTERM')
      run.terminatedBy ??= 'supervisor'
      killTimers.push(setTimeout(() => group.signal('SIGKILL'), Math.min(ms, 2 ** 31 - 1)))
    }
    const onTerminationRequest = () => terminateGroup(graceMs)
    if (terminationRequest.aborted) onTerminationRequest()
    else terminationRequest.addEventListener('abort', onTerminationRequest)

    const exitStatus = await group.exitStatus
    const wasTerminationRequested = terminationRequest.aborted
    terminateGroup(this.#options.leftoverProcessGraceMs)
    await group.waitUntilEnded()
    terminationRequest.removeEventListener('abort', onTerminationRequest)
    for (const timer of killTimers) clearTimeout(timer)
    // Detect whether the signal for a changed key has killed the command. The exit status shows that even if
    // a shell or npm wraps the application: the wrapper then exits with 128 plus the signal's number.
    const wasKilledByChangeSignal =
      run.changeSignal !== undefined &&
      exitStatus === exitStatusOfSignal(run.changeSignal) &&
      !this.stopRequest.aborted
    return {
      exitStatus,
      wasTerminatedOnRequest: wasTerminationRequested && !this.stopRequest.aborted,
      fatalChangeSignal: wasKilledByChangeSignal ? run.changeSignal : undefined,
    }
  }

  /**
   * Sends a signal that tells the command that a key has changed. The command's child processes do not get
   * the signal. Does nothing while the command is being terminated.
   */
  sendChangeSignal(signal: NodeJS.Signals): void {
    const run = this.#currentRun
    if (run === undefined || run.terminatedBy !== undefined) return
    run.changeSignal = signal
    run.group.signalCommand(signal)
  }

  #onSignal(signal: NodeJS.Signals): void {
    const run = this.#currentRun
    const isTerminalClosed = signal === 'SIGHUP' && this.#beganAtTerminal && !hasTerminal()
    // SIGQUIT counts as a request to stop only while the command is already being ended. At other times it
    // may not mean that: Java, for example, prints a thread dump and continues.
    const isQuitRequest = signal === 'SIGQUIT' && run?.terminationRequest.aborted === true
    const isStopRequest = signal === 'SIGINT' || signal === 'SIGTERM' || isTerminalClosed || isQuitRequest
    if (run === undefined || isStopRequest) this.#stopController.abort(signal)
    if (run === undefined) return
    if (run.changeSignal === signal) run.changeSignal = undefined
    if (signal === 'SIGTERM') {
      const hasSentSigterm = run.terminatedBy === 'supervisor'
      run.terminatedBy = 'user'
      if (hasSentSigterm) return
    }
    // Do not forward a terminal's signal to a command in this process's group, because the terminal signals
    // the whole group itself.
    if (!this.#usesOwnGroup && hasTerminal() && terminalSignals.includes(signal)) return
    if (this.#options.isCommandAServer && !isStopRequest && signal !== 'SIGQUIT')
      run.group.signalCommand(signal)
    else run.group.signal(signal)
  }

  /**
   * Forwards Ctrl-Z to the command, and resumes the command when this process resumes. While this process is
   * suspended, it cannot renew its lock, so the command must not keep running.
   */
  #forwardJobControl(): void {
    process.on('SIGTSTP', () => {
      this.#currentRun?.group.signal('SIGSTOP')
      process.kill(process.pid, 'SIGSTOP')
    })
    process.on('SIGCONT', () =>
      this.#currentRun?.group.signal(this.#currentRun.mayResume() ? 'SIGCONT' : 'SIGKILL'),
    )
    process.on('SIGWINCH', () => this.#currentRun?.group.signal('SIGWINCH'))
  }
}

/**
 * Adds a hint to the error for an unknown flag: `--` must precede the user's command. Without `--`, the flags
 * of that command are parsed as flags of `trivet`.
 */
export function withSeparatorHint(command: Command): Command {
  const { outputError } = command.configureOutput()
  return command.configureOutput({
    outputError: (text, write) => {
      const isUnknownFlagError = text.startsWith('error: unknown option')
      outputError?.(
        isUnknownFlagError ? `${text.trim()}; put -- before the command that is to be run` : text,
        write,
      )
    },
  })
}

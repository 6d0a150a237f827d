// Runs a Trivet node as a child process: captures its output, sends it signals, and reports its exit.

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'

/** At least this many of the most recent characters of the output are kept. */
const minKeptOutputCharacters = 2 ** 20

export type NodeState = 'up' | 'paused' | 'down'

export type ExitStatus = { readonly code: number | null; readonly signal: NodeJS.Signals | null }

type LaunchOptions = {
  /** The command-line arguments for the Node.js executable. */
  readonly args: readonly string[]
  readonly env: NodeJS.ProcessEnv
  /**
   * Whether the child runs in its own process group, so that only the parent gets Ctrl-C from the terminal.
   * An IPC channel then tells the child when the parent exits.
   */
  readonly isDetached: boolean
  readonly onLine: (line: string, stream: 'stdout' | 'stderr') => void
  /** Called after the last output if the process exits on its own, or fails while `end` stops it. */
  readonly onUnexpectedEnd?: (exit: ExitStatus) => void
}

export class NodeProcess {
  readonly #child: ChildProcess
  readonly #exitPromise: Promise<ExitStatus>
  #output = ''
  #exitStatus: ExitStatus | undefined
  #isEndExpected = false
  #isPaused = false

  constructor({ args, env, isDetached, onLine, onUnexpectedEnd }: LaunchOptions) {
    const child = spawn(process.execPath, args, {
      env,
      stdio: ['ignore', 'pipe', 'pipe', isDetached ? 'ipc' : 'ignore'],
      detached: isDetached,
    })
    this.#child = child
    this.#exitPromise = once(child, 'close').then(([code, signal]) => ({ code, signal }))
    for (const name of ['stdout', 'stderr'] as const) {
      const stream = child[name]
      if (stream === null) continue
      stream.setEncoding('utf8').on('data', (text: string) => {
        this.#output += text
        if (this.#output.length > 2 * minKeptOutputCharacters)
          this.#output = this.#output.slice(-minKeptOutputCharacters)
      })
      createInterface(stream).on('line', (line) => onLine(line, name))
    }
    child.once('close', (code, signal) => {
      this.#exitStatus = { code, signal }
      const isRequestedExit =
        this.#isEndExpected && (code === 0 || signal === 'SIGKILL' || signal === 'SIGTERM')
      if (!isRequestedExit) onUnexpectedEnd?.(this.#exitStatus)
    })
  }

  get state(): NodeState {
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) return 'down'
    return this.#isPaused ? 'paused' : 'up'
  }

  get pid(): number {
    return this.#child.pid ?? 0
  }

  /** The exit code. Null while the process runs, and if a signal has killed it. */
  get exitCode(): number | null {
    return this.#child.exitCode
  }

  /** The exit code and signal. Undefined until the process has exited and its output is complete. */
  get exitStatus(): ExitStatus | undefined {
    return this.#exitStatus
  }

  /** The recent standard output and standard error of the process, interleaved. */
  get output(): string {
    return this.#output
  }

  /** Resolves when the process has ended and its output is complete. */
  ended(): Promise<ExitStatus> {
    return this.#exitPromise
  }

  /** Sends the signal at once. Resolves when the process has ended. */
  end(signal: 'SIGKILL' | 'SIGTERM'): Promise<ExitStatus> {
    if (this.state !== 'down') {
      this.#isEndExpected = true
      this.#child.kill(signal)
      // A paused process could not handle the signal.
      if (this.#isPaused && signal === 'SIGTERM') this.pause(false)
    }
    return this.ended()
  }

  /** Whether `end` has sent the process a signal. */
  get isEndExpected(): boolean {
    return this.#isEndExpected
  }

  /** Sends a message to a detached process. That fails only if the process is exiting, which `ended` reports. */
  send(message: object): void {
    this.#child.send(message, () => {})
  }

  pause(isPaused: boolean): void {
    if (this.state === 'down') return
    this.#isPaused = isPaused
    this.#child.kill(isPaused ? 'SIGSTOP' : 'SIGCONT')
  }
}

// Runs a command as a process group, so that the command and its child processes get signals together, and
// none is left behind.

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { constants } from 'node:os'
import { setTimeout as delay } from 'node:timers/promises'
import { messageOf } from '../protocol/errors.ts'

export type ProcessGroupOptions = {
  readonly args: readonly string[]
  readonly env: NodeJS.ProcessEnv
  /**
   * Whether the command gets its own process group. If false, the command stays in the group of this process,
   * and signals go to the command alone instead of also to its children.
   */
  readonly hasOwnGroup: boolean
}

export class ProcessGroup {
  /** The exit status of the command itself, as a shell reports it. */
  readonly exitStatus: Promise<number>
  readonly #child: ChildProcess
  /**
   * The id of the command's process group, or undefined if the command has no group of its own. It is cleared
   * when the group has ended, because the system may then give the id to an unrelated process.
   */
  #groupId: number | undefined
  readonly #watchdog: ChildProcess | undefined

  private constructor(child: ChildProcess, watchdog: ChildProcess | undefined) {
    this.#child = child
    this.#groupId = watchdog && child.pid
    this.#watchdog = watchdog
    this.exitStatus = new Promise((resolve) =>
      child.once('exit', (status, signal) => resolve(status ?? exitStatusOfSignal(signal))),
    )
  }

  /** Starts the command. Rejects with a message for the user if the command cannot be started. */
  static async start(
    executable: string,
    { args, env, hasOwnGroup }: ProcessGroupOptions,
  ): Promise<ProcessGroup> {
    const watchdog = hasOwnGroup ? startWatchdog() : undefined
    try {
      const child = spawn(executable, args, { stdio: 'inherit', env, detached: hasOwnGroup })
      if (child.pid !== undefined) watchdog?.stdin?.write(`${child.pid}\n`)
      await once(child, 'spawn')
      return new ProcessGroup(child, watchdog)
    } catch (cause) {
      watchdog?.stdin?.end()
      const reason = messageOf(cause)
      throw new Error(`The command ${executable} cannot be started: ${reason}.`, { cause })
    }
  }

  signal(signal: NodeJS.Signals): void {
    if (this.#groupId === undefined) this.#child.kill(signal)
    else signalGroup(this.#groupId, signal)
  }

  /** Sends a signal to the command alone, and not to its child processes. */
  signalCommand(signal: NodeJS.Signals): void {
    this.#child.kill(signal)
  }

  /** Resolves when no process of the group runs any more. */
  async waitUntilEnded(): Promise<void> {
    await this.exitStatus
    while (this.#groupId !== undefined && isGroupRunning(this.#groupId)) await delay(25)
    this.#groupId = undefined
    this.#watchdog?.kill('SIGKILL')
  }
}

/** Returns the exit status that shells report for a command that was killed by this signal. */
export function exitStatusOfSignal(signal: NodeJS.Signals | null): number {
  return signal === null ? 1 : 128 + constants.signals[signal]
}

/**
 * Starts a watchdog shell that kills the command's process group if this process dies. The shell reads the
 * group's id from its standard input, and then waits for that input to close. The system closes the input
 * when this process ends, even by SIGKILL.
 */
function startWatchdog(): ChildProcess {
  const watchdog = spawn('/bin/sh', ['-c', 'read id || exit; read end; kill -s KILL -- -$id'], {
    stdio: ['pipe', 'ignore', 'ignore'],
    detached: true,
    // Pass no environment, because the watchdog needs none, and a variable may contain the user's token.
    env: {},
  })
  const warnOfWatchdogError = ({ message }: Error): void => {
    process.stderr.write(`The command will keep running if this process is killed: ${message}.\n`)
  }
  watchdog.stdin.on('error', warnOfWatchdogError)
  return watchdog.on('error', warnOfWatchdogError)
}

/** Sends a signal to a process group, and returns whether the group exists. */
function signalGroup(id: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(-id, signal)
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    // EPERM means that the group still exists, but its remaining processes belong to another user.
    if (code === 'ESRCH' || code === 'EPERM') return code === 'EPERM'
    throw error
  }
}

function isGroupRunning(id: number): boolean {
  if (!signalGroup(id, 0)) return false
  if (process.platform !== 'linux') return true
  // Look for a process of the group that is not a zombie. The signal above also finds zombies, and in a
  // container without an init process, zombies stay forever.
  return readdirSync('/proc').some((pid) => /^\d+$/.test(pid) && groupIdUnlessZombie(pid) === id)
}

function groupIdUnlessZombie(pid: string): number | undefined {
  try {
    const procStat = readFileSync(`/proc/${pid}/stat`, 'latin1')
    const [processState, , groupId] = procStat.slice(procStat.lastIndexOf(')') + 2).split(' ')
    return processState === 'Z' ? undefined : Number(groupId)
  } catch {
    // The process has ended since /proc was listed.
    return undefined
  }
}

// Handles the signals of a long-running process: a request to stop, a second Ctrl-C to stop immediately, a
// request to reload, and a closed terminal.

import { isatty } from 'node:tty'

/**
 * A second SIGINT within this many milliseconds does not count as a second Ctrl-C. Under npm, one Ctrl-C
 * arrives twice: from the terminal, and forwarded by npm.
 */
const duplicateSignalWindowMs = 500

type SignalHandlers = {
  /** Called for a second SIGINT, because the user does not want to wait any longer. */
  readonly onSecondInterrupt: () => void
  /**
   * Called for SIGHUP, which by convention tells a service to reload. If this function is absent, SIGHUP is a
   * request to stop.
   */
  readonly reload?: () => void
}

/**
 * Resolves with the reason of the first request to stop: SIGINT, SIGTERM, or a closed terminal (SIGHUP). If
 * the parent process has opened an IPC channel, its closing counts too.
 */
export function waitForStopRequest({ onSecondInterrupt, reload }: SignalHandlers): Promise<string> {
  return new Promise((resolve) => {
    const beganAtTerminal = hasTerminal()
    let firstSignalAt: number | undefined
    const requestStop = (reason: string): void => {
      const now = performance.now()
      firstSignalAt ??= now
      if (reason === 'SIGINT' && now - firstSignalAt > duplicateSignalWindowMs) onSecondInterrupt()
      resolve(reason)
    }
    for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => requestStop(signal))
    process.on('SIGHUP', () => {
      // SIGHUP asks for a reload, but a closed terminal window also sends it. If the process had a terminal
      // and has lost it, stop instead of reloading.
      if (reload === undefined || (beganAtTerminal && !hasTerminal())) requestStop('SIGHUP')
      else reload()
    })
    if (process.channel !== undefined) {
      process.once('disconnect', () => requestStop('the end of the parent process'))
      // Unreference the IPC channel. Otherwise the open channel would keep the process alive after a failed
      // start.
      process.channel.unref()
    }
  })
}

/**
 * Whether this process has a terminal. A terminal sends Ctrl-C, and SIGHUP at its end, to this process and to
 * every command that it has started.
 */
export function hasTerminal(): boolean {
  return [0, 1, 2].some((descriptor) => isatty(descriptor))
}

/**
 * Ignores write errors of standard output and standard error, because a closed terminal or pipe must not end
 * a server. The log file still has every line.
 */
export function ignoreOutputErrors(): void {
  for (const stream of [process.stdout, process.stderr]) {
    if (!stream.listeners('error').includes(ignoreError)) stream.on('error', ignoreError)
  }
}

function ignoreError(): void {}

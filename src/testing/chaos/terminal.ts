// Runs `trivet chaos` in a terminal: shows the progress, handles signals, prints the summary, writes the
// report, and chooses the exit status.

import { constants, existsSync } from 'node:fs'
import { access, appendFile, writeFile } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { serializeHistory } from '../linearizability/history.ts'
import { conclusionOf } from './checks/conclusion.ts'
import { profileOf } from './profiles.ts'
import { reportPage } from './report/page.ts'
import { Progress } from './report/progress.ts'
import { lastLineOf, summaryOf } from './report/summary.ts'
import { RunFailedError, runChaos, StoppedAtStartError } from './run.ts'
import type { RunOptions } from './types.ts'
import { statusOfSignal } from './user-command.ts'

type OutputPaths = { readonly report: string; readonly history: string | undefined }

/** 5 is the status of an unknown outcome in the other commands too. */
const exitStatusByConclusion = { passed: 0, violated: 1, undecided: 5, overloaded: 5 }

/** Signals within this time count as one, because npm forwards the Ctrl-C that the terminal has already sent. */
const repeatedSignalMs = 500

/**
 * Performs a chaos run, and resolves with the exit status of the user's command. Without a command, the
 * status tells the run's conclusion.
 */
export async function runInTerminal(options: RunOptions, { report, history }: OutputPaths): Promise<number> {
  await checkWritable(report)
  if (history !== undefined) await checkWritable(history)
  // If the user has given a command, standard output is reserved for that command.
  const output = profileOf(options).sharesOutput ? process.stderr : process.stdout
  const progress = new Progress(options, output)
  const stopController = new AbortController()
  let stoppedAt = Number.NEGATIVE_INFINITY
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.on(signal, () => {
      if (performance.now() - stoppedAt < repeatedSignalMs) return
      stoppedAt = performance.now()
      // A second signal exits at once. The exit handlers kill the nodes and the user's command.
      if (stopController.signal.aborted) process.exit(statusOfSignal(signal))
      progress.log('stopping; press Ctrl-C again to exit at once')
      stopController.abort(signal)
    })
  }
  for (const stream of [process.stdout, process.stderr]) {
    // Stops the run if the output's reader has closed the pipe, as in `trivet chaos | head`.
    stream.on('error', () => stopController.abort('SIGTERM'))
  }
  const outcome = await runChaos({ ...options, signal: stopController.signal }, progress)
    .catch((error: unknown) => {
      if (error instanceof StoppedAtStartError) return undefined
      if (error instanceof RunFailedError) return error
      throw error
    })
    .finally(() => progress.end())
  if (outcome === undefined) return statusOfSignal(stopController.signal.reason)
  if (outcome instanceof RunFailedError) {
    process.stderr.write(`${outcome.message}\n`)
    return exitStatusByConclusion.undecided
  }
  output.write(summaryOf(outcome))
  await writeFile(report, reportPage(outcome))
  output.write(`report: ${resolve(report)}\n`)
  if (history !== undefined) {
    await writeFile(history, serializeHistory(outcome.events))
    output.write(`history: ${resolve(history)}\n`)
  }
  output.write(lastLineOf(outcome))
  return outcome.command?.exitStatus ?? exitStatusByConclusion[conclusionOf(outcome).type]
}

/** Checks that an output file can be written, so that a bad path fails before the run instead of after it. */
function checkWritable(path: string): Promise<void> {
  return existsSync(path) ? appendFile(path, '') : access(dirname(resolve(path)), constants.W_OK)
}

// Runs a node as a process: claims its data directory, opens its log, handles signals, and shuts it down in
// order.

import { rmSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Logger } from 'pino'

import type { LogLevel } from '../../node/config/config.ts'
import { createLog, type LogOutput, type NodeLog } from './log.ts'
import { claimDirectory, nodePidPath } from './pid-file.ts'
import { ignoreOutputErrors, waitForStopRequest } from './signals.ts'

/** The running node, as the process controls it. */
export type RunningNode = {
  /**
   * Resolves when the cluster no longer needs the node for its quorum. If this function is absent, the node
   * stops without such a wait.
   */
  readonly untilSafeToStop?: (() => Promise<void>) | undefined
  /** Tells clients that the node is about to stop. The node still serves. */
  readonly drain: () => void
  /** Finishes open requests, hands over leadership, and stops. */
  readonly stop: () => Promise<void>
  /** Reloads the files that may change while the node runs. */
  readonly reload: () => Promise<void>
}

/** Awaits work that may be long and survives a crash. A request to stop ends the process meanwhile. */
export type Interruptibly = <Result>(work: Promise<Result>) => Promise<Result>

/** After a request to stop, a start gets this many milliseconds to finish, so that it can stop in order. */
const startGraceMs = 2000

export type ServiceOptions = {
  readonly id: string
  readonly data: string
  readonly logLevel: LogLevel
  readonly logOutput: LogOutput
  /**
   * How long the node drains before it stops, so that load balancers and clients have time to use other
   * nodes.
   */
  readonly shutdownDelayMs: number
  /**
   * Starts the node. The node calls `onFatal` if continuing would break a safety guarantee. `onFatal` prints
   * the error's message, and ends the process.
   */
  readonly startNode: (parts: {
    readonly logger: Logger
    readonly onFatal: (error: Error) => void
    readonly interruptibly: Interruptibly
  }) => Promise<RunningNode>
}

/**
 * Runs a node until the process is told to stop. Returns the exit status. Rejects if the node cannot start.
 * It installs its own signal handlers, because process 1 of a container gets no default handlers.
 */
export async function runService(options: ServiceOptions): Promise<number> {
  const { id, data, logLevel, logOutput, shutdownDelayMs, startNode } = options
  const nodeStarted = Promise.withResolvers<RunningNode>()
  const reloadTargets: { log?: NodeLog; readonly runningNode: Promise<RunningNode> } = {
    runningNode: nodeStarted.promise,
  }
  const stopRequest = waitForStopRequest({
    onSecondInterrupt: () => {
      reloadTargets.log?.logger.warn('second interrupt: stopping immediately')
      process.exit(1)
    },
    reload: () => void reload(reloadTargets),
  })
  const releaseDirectory = await claimDirectory(data, nodePidPath(data))
  try {
    const log = await createLog(data, { id, level: logLevel, output: logOutput })
    reloadTargets.log = log
    const { logger } = log
    process.once('exit', () => log.file?.flush())
    ignoreOutputErrors()
    // This only logs the error. Node then ends the process, as it does after any uncaught exception.
    process.on('uncaughtExceptionMonitor', (error) => logger.fatal({ err: error }, 'the node failed'))
    const onFatal = (error: Error): void => {
      logger.fatal({ err: error }, 'the node cannot continue')
      process.stderr.write(`${error.message}\n`)
      process.exit(1)
    }
    const interruptibly: Interruptibly = async (work) => {
      const overdueStop = stopRequest.then((reason) => sleep(startGraceMs, reason, { ref: false }))
      const reason = await Promise.race([work.then(() => undefined), overdueStop])
      if (reason === undefined) return work
      logger.info(`stopped during the start, because of ${reason}`)
      // The work may still write, so the directory stays locked until the process has ended.
      rmSync(nodePidPath(data), { force: true })
      process.exit(0)
    }
    const runningNode = await startOrLogFailure(logger, () => startNode({ logger, onFatal, interruptibly }))
    nodeStarted.resolve(runningNode)
    const stopReason = await stopRequest
    logger.info(`stopping, because of ${stopReason}`)
    await runningNode.untilSafeToStop?.()
    runningNode.drain()
    await sleep(shutdownDelayMs)
    await runningNode.stop()
    logger.info('stopped')
    return 0
  } finally {
    await releaseDirectory()
  }
}

async function reload({
  log,
  runningNode,
}: {
  readonly log?: NodeLog
  readonly runningNode: Promise<RunningNode>
}): Promise<void> {
  await log?.file?.reopen()
  log?.logger.info('SIGHUP: log reopened; reloading the log level, logins and TLS files')
  try {
    // If the node is still starting, wait for it and reload afterwards. Skipping the reload would be wrong,
    // because the node may already have read the old files.
    await (await runningNode).reload()
  } catch (error) {
    log?.logger.error({ err: error }, 'reload failed: keeping the previous settings')
  }
}

async function startOrLogFailure<T>(logger: Logger, startNode: () => Promise<T>): Promise<T> {
  try {
    return await startNode()
  } catch (error) {
    logger.fatal({ err: error }, 'the node could not start')
    throw error
  }
}

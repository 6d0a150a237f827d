// Starts a node process for `trivet dev`, and describes how such a process has exited.

import { extname, join } from 'node:path'
import { type ExitStatus, NodeProcess } from '../../runtime/node-process.ts'
import { allocatorSettings } from '../server/allocator.ts'
import type { DevNode } from './plan.ts'

/**
 * The entry file of the `trivet` command. It has the same extension as this file, so that it is found both in
 * the source and in the build.
 */
export const mainFile = join(import.meta.dirname, `../main${extname(import.meta.filename)}`)

const preloadUrl = new URL(`isolation-preload${extname(mainFile)}`, import.meta.url)

/** How long a node may take to stop before it is killed, in milliseconds. */
export const stopTimeoutMs = 20_000

/** A node whose process `trivet dev` supervises. */
export type SupervisedNode = {
  readonly node: DevNode
  process: NodeProcess | undefined
  /** The last line that the node printed on standard error. */
  lastStderrLine: string
  /**
   * The state is `down` after the node's process has exited. If such a node is ready again, the user has run
   * `trivet start`, and the state becomes `restartedByHand`.
   */
  state: 'starting' | 'ready' | 'down' | 'restartedByHand'
}

/** The arguments that start one node. */
function startArguments(
  node: DevNode,
  configPath: string,
  { threads, redis }: { readonly threads?: number | undefined; readonly redis?: string | undefined } = {},
): readonly string[] {
  const optionalFlags = [
    ...(threads === undefined ? [] : ['--threads', String(threads)]),
    ...(redis === undefined ? [] : ['--redis', redis]),
  ]
  return ['start', '--config', configPath, '--node', node.id, '--data', node.data, ...optionalFlags]
}

/** Starts a node as a child process. The node stops by itself if this process dies. */
export function startNode(
  node: DevNode,
  options: {
    readonly configPath: string
    readonly threads: number
    readonly redis: string | undefined
    readonly environment: Readonly<Record<string, string>>
    readonly printLine: (line: string, to: 'stdout' | 'stderr') => void
  },
): NodeProcess {
  return new NodeProcess({
    args: [`--import=${preloadUrl}`, mainFile, ...startArguments(node, options.configPath, options)],
    // Always log to a file, even in a container, because `trivet dev` shows the node's readable lines, and
    // looks for its last error in that file.
    env: { ...allocatorSettings, ...process.env, ...options.environment, TRIVET_LOG_OUTPUT: 'file' },
    isDetached: true,
    onLine: options.printLine,
  })
}

/** Describes how a process has exited: `was killed by SIGKILL`, or `exited with status 1`. */
export function describeExit({ code, signal }: ExitStatus): string {
  return signal === null ? `exited with status ${code ?? 'unknown'}` : `was killed by ${signal}`
}

// Starts a node under `trivet dev`, and says how it has ended.

import { extname, join } from 'node:path'
import { type ExitStatus, NodeProcess } from '../../runtime/node-process.ts'
import { allocatorSettings } from '../server/allocator.ts'
import type { DevNode } from './plan.ts'

/** The file of the `trivet` command, as source or as built file, like this one. */
export const mainFile = join(import.meta.dirname, `../main${extname(import.meta.filename)}`)

/** The arguments that start one node. */
export function startArguments(
  node: DevNode,
  configPath: string,
  { threads, redis }: { readonly threads?: number | undefined; readonly redis?: string | undefined } = {},
): readonly string[] {
  const more = [
    ...(threads === undefined ? [] : ['--threads', String(threads)]),
    ...(redis === undefined ? [] : ['--redis', redis]),
  ]
  return ['start', '--config', configPath, '--node', node.id, '--data', node.data, ...more]
}

/** The node stops by itself if this process ends without stopping it. */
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
    args: [mainFile, ...startArguments(node, options.configPath, options)],
    // Also in a container, because `trivet dev` shows the readable lines and finds the last error of a node in its file.
    env: { ...allocatorSettings, ...process.env, ...options.environment, TRIVET_LOG_OUTPUT: 'file' },
    isDetached: true,
    onLine: options.printLine,
  })
}

/** How a process has ended, in words: `was killed by SIGKILL`, `exited with status 1`. */
export function describeExit({ code, signal }: ExitStatus): string {
  return signal === null ? `exited with status ${code ?? 'unknown'}` : `was killed by ${signal}`
}

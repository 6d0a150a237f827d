// A node under `trivet dev`: a process whose output is passed on, and whose end is reported.

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { extname, join } from 'node:path'
import { createInterface } from 'node:readline'
import type { Readable } from 'node:stream'

import { allocatorSettings } from '../server/allocator.ts'
import type { DevNode } from './plan.ts'

export type ExitStatus = { readonly code: number | null; readonly signal: NodeJS.Signals | null }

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

/** A running child process. It stops by itself if this process ends without stopping it. */
export class NodeProcess {
  readonly #child: ChildProcess
  /** Resolves with how the process has ended. */
  readonly ended: Promise<ExitStatus>
  #exitStatus: ExitStatus | undefined
  #isStopping = false

  constructor(
    node: DevNode,
    options: {
      readonly configPath: string
      readonly threads: number
      readonly redis: string | undefined
      readonly environment: Readonly<Record<string, string>>
      readonly printLine: (line: string, to: 'stdout' | 'stderr') => void
    },
  ) {
    // In a process group of its own, because the terminal sends Ctrl-C to the whole group of this process. So only this
    // process gets it, and tells each node once. The IPC channel tells the node when this process has ended.
    const child = spawn(process.execPath, [mainFile, ...startArguments(node, options.configPath, options)], {
      // Also in a container, because `trivet dev` shows the readable lines and finds the last error of a node in its file.
      env: { ...allocatorSettings, ...process.env, ...options.environment, TRIVET_LOG_OUTPUT: 'file' },
      stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
      detached: true,
    })
    this.#child = child
    pass(child.stdout, (line) => options.printLine(line, 'stdout'))
    pass(child.stderr, (line) => options.printLine(line, 'stderr'))
    this.ended = this.#untilEnded()
  }

  get pid(): number {
    return this.#child.pid ?? 0
  }

  get exitStatus(): ExitStatus | undefined {
    return this.#exitStatus
  }

  /** Asks the node to stop. Later calls have no effect. */
  stop(): void {
    if (this.#isStopping || this.#exitStatus !== undefined) return
    this.#isStopping = true
    this.#child.kill('SIGTERM')
  }

  kill(): void {
    if (this.#exitStatus === undefined) this.#child.kill('SIGKILL')
  }

  async #untilEnded(): Promise<ExitStatus> {
    // Waits for `close`, because that comes after the last line of output.
    const [code, signal] = (await once(this.#child, 'close')) as [number | null, NodeJS.Signals | null]
    this.#exitStatus = { code, signal }
    return this.#exitStatus
  }
}

/** How a process has ended, in words: `was killed by SIGKILL`, `exited with status 1`. */
export function describeExit({ code, signal }: ExitStatus): string {
  return signal === null ? `exited with status ${code ?? 'unknown'}` : `was killed by ${signal}`
}

function pass(stream: Readable | null, printLine: (line: string) => void): void {
  if (stream !== null) createInterface({ input: stream }).on('line', printLine)
}

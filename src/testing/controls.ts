// The public methods of a test cluster that are forwarded to its `MemoryCluster`. `simulate` calls them
// directly, and `startCluster` sends messages to a worker thread.

import { isTemporalDuration } from '../sdk/support/duration.ts'
import { durationToMs } from './options.ts'
import type { Cluster } from './types.ts'

const syncMethods = [
  'pause',
  'resume',
  'partition',
  'isolate',
  'delay',
  'loseResponse',
  'heal',
  'now',
  'random',
  'story',
] as const
const asyncMethods = ['leader', 'ready', 'kill', 'restart', 'fillDisk', 'advance', 'jump'] as const

export type Controls = Pick<Cluster, (typeof syncMethods)[number] | (typeof asyncMethods)[number]>

type MethodCaller = (method: keyof Controls, args: readonly unknown[]) => unknown

export function createControls(callSync: MethodCaller, callAsync: MethodCaller = callSync): Controls {
  return Object.fromEntries([
    ...syncMethods.map((method) => [
      method,
      (...args: unknown[]) => callSync(method, checkArguments(method, args)),
    ]),
    ...asyncMethods.map((method) => [
      method,
      async (...args: unknown[]) => await callAsync(method, checkArguments(method, args)),
    ]),
  ])
}

function checkArguments(method: string, args: readonly unknown[]): readonly unknown[] {
  if (args.flat().some((arg) => arg instanceof Promise))
    throw new TypeError(
      `An argument of cluster.${method}() is a promise, and must be awaited, as in await cluster.leader()`,
    )
  if (args.flat().some((arg) => typeof arg === 'object' && arg !== null && 'store' in arg))
    throw new TypeError(
      `An argument of cluster.${method}() is a client, and must be the name that cluster.client() got`,
    )
  return args.map(withDurationsInMs)
}

/** Converts a `Temporal.Duration` in an argument, because it cannot be sent to the thread of a cluster. */
function withDurationsInMs(arg: unknown): unknown {
  if (isTemporalDuration(arg)) return durationToMs(arg)
  return isTemporalDuration(Object(arg).for) ? { ...Object(arg), for: durationToMs(Object(arg).for) } : arg
}

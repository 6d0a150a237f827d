// Plays generated faults of single connections on pairs of real transports, and checks that each pair recovers.
// `TRIVET_SEED` runs one seed, and together with `TRIVET_SEEDS` that many from there on.
//
// The checks count connections instead of seconds, so that they hold on a busy machine. A node that keeps a dead
// connection closes each healthy one as a duplicate, about every 3 s. So the count shows a slow recovery too.

import { setTimeout as delay } from 'node:timers/promises'
import { expect } from 'vitest'
import { messageOf } from '../../../src/protocol/errors.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { drawPlan, type Plan } from './connection-fault-plans.ts'
import { hangSeconds, RelayedPair } from './relayed-pair.ts'

/**
 * How many healthy connections the nodes may close after the last fault. A dead connection can cost two: the one
 * that it replaces, and one that is dialled before its silence has lasted 5 s. Simultaneous dials cost one more,
 * and one is a margin.
 */
const maxClosedWhileHealthy = 4
/** A pair has recovered when its link has worked for longer than any timeout of a connection. */
const stableMs = 6_000
/** The pause between the starts of two pairs. It spreads their faults, and the handshakes that follow. */
const startIntervalMs = 200

/** Runs the seeds side by side, and rejects with the events of each seed that has failed. */
export async function checkConnectionFaults(seeds: {
  readonly first: number
  readonly count: number
}): Promise<void> {
  const { TRIVET_SEED: chosenSeed, TRIVET_SEEDS: chosenCount } = process.env
  const first = Number(chosenSeed ?? seeds.first)
  const length = Number(chosenCount ?? (chosenSeed === undefined ? seeds.count : 1))
  const runs: Promise<string | undefined>[] = []
  for (let seed = first; seed < first + length; seed++) {
    const connected = Promise.withResolvers<void>()
    const run = runSeed(seed, connected.resolve)
    runs.push(run)
    // The pairs connect one after the other, because many handshakes at once would time out on a busy machine.
    await Promise.race([connected.promise, run])
    await delay(startIntervalMs)
  }
  const outcomes = await Promise.all(runs)
  const failures = outcomes.filter((failure) => failure !== undefined)
  if (failures.length > 0)
    throw new Error(`${failures.length} of ${length} seeds failed.\n${failures.join('\n')}`)
}

/** Resolves with a description of the failure, or with undefined if the seed passes. */
async function runSeed(seed: number, onConnected: () => void): Promise<string | undefined> {
  await using pair = await RelayedPair.create()
  try {
    const plan = drawPlan(seed)
    await pair.connect(plan.dialler)
    onConnected()
    await play(pair, plan)
    return undefined
  } catch (error) {
    return [`TRIVET_SEED=${seed}: ${messageOf(error)}`, ...pair.events].join('\n    ')
  }
}

async function play(pair: RelayedPair, { isHarmless, steps }: Plan): Promise<void> {
  const dialledBeforeFaults = pair.connections.length
  for (const { delayMs, fault } of steps) {
    await delay(delayMs)
    pair.log(`fault: ${fault.description}`)
    await fault.inject(pair)
  }
  pair.log('the faults have ended')
  await untilRecovered(pair)
  // No request is sent earlier, because a request that times out closes its connection. That would hide a fault
  // of the link.
  await pair.exchangeRequests()
  if (isHarmless) expect(pair.connections.length - dialledBeforeFaults, 'needless dials').toBe(0)
}

async function untilRecovered(pair: RelayedPair): Promise<void> {
  const countClosed = () =>
    pair.connections.filter(({ wasClosedWhileHealthy }) => wasClosedWhileHealthy).length
  const closedDuringFaults = countClosed()
  const hasRecovered = () => {
    const closed = countClosed() - closedDuringFaults
    expect(closed, 'healthy connections that the nodes closed').toBeLessThanOrEqual(maxClosedWhileHealthy)
    return pair.workedForMs > stableMs && pair.connections.filter(({ isHeld }) => isHeld).length === 1
  }
  await eventually('a stable link, and the close of all other connections', hasRecovered, hangSeconds, 250)
}

// The schedule of random faults. Each fault has its own start time and its own random source, so that
// omitting one fault does not change the others.

import { Random } from '../simulator/random.ts'
import type { FaultKind } from '../types.ts'
import type { Fault } from './faults.ts'

type PossibleTargets = {
  readonly nodes: readonly string[]
  readonly leader: string | undefined
  readonly clients: readonly string[]
}

/** A random fault with its start and end times, in milliseconds since the cluster became ready. */
type ScheduledFault = {
  readonly number: number
  readonly startMs: number
  readonly endMs: number
  /** Creates the fault when it starts, and chooses the nodes or clients that it affects. */
  readonly createFault: (targets: PossibleTargets) => Fault
}

/**
 * The possible durations of a fault. Some are shorter and some longer than each of the timeouts that matter:
 * an election (1 to 2 s), an SDK call (5 s), and the default TTL of a lock (15 s).
 */
const faultDurationsMs = [200, 1500, 3000, 7000, 7000, 20_000]

export function* scheduleFaults(random: Random, kinds: readonly FaultKind[]): Generator<ScheduledFault> {
  for (let number = 1, endMs = 0; kinds.length > 0; number++) {
    // Draw the gap before the fault, so that each order of magnitude is equally likely. The first gap is at
    // most 200 ms, because many tests are short and would otherwise end before any fault.
    const startMs = endMs + (number === 1 ? 200 : 3000) ** random.next()
    endMs = startMs + random.pick(faultDurationsMs)
    const faultRandom = new Random(random.below(2 ** 32))
    yield {
      number,
      startMs,
      endMs,
      createFault: (targets) => drawFault(faultRandom.pick(kinds), targets, faultRandom),
    }
  }
}

function drawFault(type: FaultKind, { nodes, leader, clients }: PossibleTargets, random: Random): Fault {
  const anyNode = random.pick(nodes)
  const node = random.happens(0.5) ? (leader ?? anyNode) : anyNode
  const client = random.pick(clients)
  const nodeOrClient = random.happens(0.7) ? client : node
  switch (type) {
    case 'kill':
    case 'pause':
    case 'fillDisk':
      return { type, name: node }
    case 'isolate':
      return { type, name: nodeOrClient }
    case 'delay':
      return { type, name: nodeOrClient, ms: random.pick([20, 200, 1000, 4000]) }
    case 'loseResponse':
      return { type, name: client, once: false }
    case 'partition': {
      const otherNodes = random.shuffled(nodes.filter((other) => other !== node))
      const minority = [node, ...otherNodes.splice(0, random.below((nodes.length - 1) >> 1))]
      if (otherNodes.length === 0) return { type, groups: [minority] }
      return { type, groups: [random.happens(0.5) ? [...minority, client] : minority, otherNodes] }
    }
    default:
      return type satisfies never
  }
}

// Draws from a seed what happens to the connections of a pair. A seed fixes the faults, but not the timing of
// the nodes.

import { setTimeout as delay } from 'node:timers/promises'
import { eventually } from '../../../src/testing/eventually.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { type Death, describeDeath, type RelayedConnection, turns } from './relayed-connection.ts'
import { hangSeconds, type RelayedPair, type Side, sides } from './relayed-pair.ts'

/** `inject` resolves when the fault has ended. A connection that it has killed stays dead. */
type Fault = { readonly description: string; readonly inject: (pair: RelayedPair) => Promise<void> | void }
type DrawFault = (random: Random) => Fault

export type Plan = {
  /** The node that dials the first connection. */
  readonly dialler: Side
  /** If true, the plan only delays bytes, and the nodes must keep their connection. */
  readonly isHarmless: boolean
  readonly steps: readonly { readonly delayMs: number; readonly fault: Fault }[]
}

const silentDrop: Death = { type: 'drop', ends: ['dialler', 'acceptor'] }
const ordinaryReset: Death = { type: 'reset', ends: ['dialler', 'acceptor'] }
const oneWayDrops: readonly Death[] = [
  { type: 'drop', ends: ['dialler'] },
  { type: 'drop', ends: ['acceptor'] },
]
const closesAtDialler: readonly Death[] = [
  { type: 'reset', ends: ['dialler'] },
  { type: 'fin', ends: ['dialler'] },
]
const closesAtAcceptor: readonly Death[] = [
  { type: 'reset', ends: ['acceptor'] },
  { type: 'fin', ends: ['acceptor'] },
]
const deaths = [silentDrop, ...oneWayDrops, ...closesAtDialler, ...closesAtAcceptor]

const harmfulFaults: readonly DrawFault[] = [
  () => deathNow(silentDrop),
  (random) => deathNow(random.pick(oneWayDrops)),
  (random) => deathNow(random.pick(closesAtDialler)),
  (random) => deathNow(random.pick(closesAtAcceptor)),
  (random) => stall(4_000 + random.below(4_000)),
  (random) => deathOfNextConnection(random.pick(turns.handshake), random.pick(deaths)),
  (random) => deathOfNextConnection(random.pick(turns.greeting), random.pick(deaths)),
  // Only this death during the greeting makes the acceptor dial while the dialler still waits.
  (random) => deathOfNextConnection(turns.greeting[0], random.pick(closesAtAcceptor)),
  (random) => simultaneousDials(random.pick(sides), random.pick(turns.greeting), random.pick(deaths)),
  (random) => deathOnSlowLink(drawSlowRate(random), random.pick(deaths)),
]

const harmlessFaults: readonly DrawFault[] = [
  (random) => slowLink(drawSlowRate(random)),
  // This is what a node sees of a peer whose process pauses.
  () => stall(3_000),
]

const firstFaults = [...harmfulFaults, ...harmlessFaults]

/** This many consecutive seeds begin with each kind of fault, once for each dialler. */
export const seedsPerRound = firstFaults.length * sides.length

/** A seed of the first round has one fault. A later seed has up to three, and they may overlap a recovery. */
export function drawPlan(seed: number): Plan {
  const random = new Random(seed)
  const drawFirst = firstFaults[seed % firstFaults.length] ?? random.pick(firstFaults)
  const isHarmless = harmlessFaults.includes(drawFirst)
  const laterCount = isHarmless || seed <= seedsPerRound ? 0 : random.below(3)
  const laterSteps = Array.from({ length: laterCount }, () => ({
    delayMs: random.below(6_000),
    fault: random.pick(harmfulFaults)(random),
  }))
  return {
    dialler: seed % seedsPerRound < firstFaults.length ? 'low' : 'high',
    isHarmless,
    steps: [{ delayMs: random.below(1_000), fault: drawFirst(random) }, ...laterSteps],
  }
}

function deathNow(death: Death): Fault {
  return { description: describeDeath(death), inject: (pair) => killAll(pair, death) }
}

function stall(durationMs: number): Fault {
  return {
    description: `a stall of ${durationMs} ms`,
    inject: async ({ healthyConnections }) => {
      for (const connection of healthyConnections) connection.stall()
      await delay(durationMs)
      for (const connection of healthyConnections) connection.resume()
    },
  }
}

function deathOfNextConnection(turn: number, death: Death): Fault {
  return {
    description: `${describeDeath(death)} in turn ${turn} of the next connection`,
    inject: async (pair) => {
      const [first] = await reconnect(pair, (connection, _, index) => {
        if (index === 0) killInTurn(connection, turn, death)
      })
      await eventually('the death', () => first?.isHealthy === false, hangSeconds)
    },
  }
}

function simultaneousDials(victimDialler: Side, turn: number, death: Death): Fault {
  return {
    description: `simultaneous dials, and ${describeDeath(death)} in turn ${turn} of ${victimDialler}'s`,
    inject: async (pair) => {
      const victims: RelayedConnection[] = []
      // The first handshake waits for a second, because by then the other node has dialled too.
      const connections = await reconnect(
        pair,
        (connection, dialler) => {
          connection.stall()
          if (dialler !== victimDialler) return
          victims.push(connection)
          killInTurn(connection, turn, death)
        },
        1_000,
      )
      for (const connection of connections) connection.resume()
      await eventually('the death', () => victims.every(({ isHealthy }) => !isHealthy), hangSeconds)
    },
  }
}

function slowLink(bytesPerSecond: number): Fault {
  return {
    description: `large messages at ${bytesPerSecond} bytes a second`,
    inject: async (pair) => {
      await Promise.all([whileSlow(pair, bytesPerSecond, () => delay(10_000)), pair.exchangeLargeMessages()])
    },
  }
}

function deathOnSlowLink(bytesPerSecond: number, death: Death): Fault {
  return {
    description: `${describeDeath(death)} during large messages at ${bytesPerSecond} bytes a second`,
    inject: (pair) =>
      whileSlow(pair, bytesPerSecond, async () => {
        pair.exchangeLargeMessages().catch(() => 'the requests fail with their connection')
        await delay(2_000)
        killAll(pair, death)
      }),
  }
}

function drawSlowRate(random: Random): number {
  return random.pick([50_000, 50_000, 100_000, 200_000])
}

async function whileSlow(
  pair: RelayedPair,
  bytesPerSecond: number,
  action: () => Promise<void>,
): Promise<void> {
  Object.assign(pair.shape, { roundTripMs: 300, bytesPerSecond })
  await action()
  pair.shape.roundTripMs = 0
  delete pair.shape.bytesPerSecond
}

function killAll(pair: RelayedPair, death: Death): void {
  for (const connection of pair.healthyConnections) connection.kill(death)
}

function killInTurn(connection: RelayedConnection, fatalTurn: number, death: Death): void {
  connection.onTurn = (turn) => {
    if (turn === fatalTurn) connection.kill(death)
  }
}

/**
 * Resets the healthy connections at both ends. Passes each new connection to `onDial`, until `windowMs` after the
 * first one, and resolves with these connections.
 */
async function reconnect(
  pair: RelayedPair,
  onDial: (connection: RelayedConnection, dialler: Side, index: number) => void,
  windowMs = 0,
): Promise<readonly RelayedConnection[]> {
  const connections: RelayedConnection[] = []
  pair.onDial = (connection, dialler) => {
    onDial(connection, dialler, connections.length)
    connections.push(connection)
  }
  killAll(pair, ordinaryReset)
  await eventually('a dial', () => connections.length > 0, hangSeconds)
  await delay(windowMs)
  pair.onDial = () => undefined
  return connections
}

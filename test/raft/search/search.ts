// Visits every world of a scene, breadth first. So the first schedule that breaks a promise has the fewest steps.

import { assert } from '../../../src/raft/assert.ts'
import { configurationOf, SeatDisk } from '../seat.ts'
import type { Core } from './core.ts'
import { Replicas } from './replica.ts'
import type { Scene } from './scenes.ts'
import { Steps, type World } from './world.ts'

export type Searched = {
  readonly states: number
  /** All schedules of up to so many steps were tried. */
  readonly steps: number
  /** No state is left within the bounds of the scene. */
  readonly isComplete: boolean
}

/** Throws a `Violation` if a promise is broken. Ends after `maxStates` states. */
export function search(core: Core, scene: Scene, maxStates: number): Searched {
  /** The most faults that were left in each state. With fewer of them, a state leads to nothing new. */
  const seen = new Map<string, number>()
  let next = [opening(core, scene)]
  const walker = new Steps(scene, (world) => {
    const key = keyOf(world)
    if ((seen.get(key) ?? -1) >= world.faults) return
    seen.set(key, world.faults)
    // A late message may name a round, and replicas with one state differ in their rounds.
    next.push(
      world.late.length > 0 ? world : { ...world, replicas: world.replicas.map(({ first }) => first) },
    )
  })
  let steps = 0
  for (; next.length > 0; steps++) {
    const worlds = next
    next = []
    for (const world of worlds) {
      if (seen.size >= maxStates) return { states: seen.size, steps, isComplete: false }
      walker.from(world)
    }
  }
  return { states: seen.size, steps, isComplete: true }
}

function keyOf({ replicas, late, copy, history }: World): string {
  const numbers = replicas.map(({ first }) => first.serial)
  numbers.push(copy?.first.serial ?? -1, ...history.led, -1)
  for (const [term = 0, by] of history.committed) numbers.push(term, by)
  return `${numbers} ${late.map(({ name }) => name).sort()}`
}

/** The first member leads, and all members know that its first entry is committed. */
function opening(core: Core, scene: Scene): World {
  const all = new Replicas(core)
  const disk = new SeatDisk(configurationOf([...scene.members], [...(scene.learners ?? '')]), [], {
    term: 1,
    votedFor: undefined,
  })
  disk.boot = 1
  const replicas = [...scene.members].map((id) => all.start(id, disk))
  const [first] = replicas
  assert(first !== undefined, 'a scene has members')
  const ends: World[] = []
  const world = {
    replicas,
    late: [],
    copy: undefined,
    history: { led: [], committed: [] },
    faults: 0,
    story: undefined,
  }
  new Steps(scene, (end) => ends.push(end)).take(world, first, () =>
    first.after({ name: 'times out', act: (process) => process.timeOut() }),
  )
  const led = ends.find((end) => end.replicas.every(({ status }) => status.commitIndex === 1))
  assert(led !== undefined, 'the first election succeeds')
  return {
    ...led,
    faults: scene.faults,
    story: { before: undefined, line: () => `${first.id} leads term 2, and has committed 1/2 everywhere` },
  }
}

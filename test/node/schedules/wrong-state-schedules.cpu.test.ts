// Random schedules in which one voter's state goes wrong while so many voters are away that the right ones are no
// majority. Members then stop, start, lead, are cut off and fall behind, but no fault destroys a right state (rule 9).
// `TRIVET_SEED` sets the first seed, and `TRIVET_SEEDS` their number.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { Random } from '../../../src/testing/simulator/random.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { type Outcome, WrongStateCluster } from './wrong-state.ts'

const firstSeed = Number(process.env['TRIVET_SEED'] ?? 1)
const seeds = Array.from({ length: Number(process.env['TRIVET_SEEDS'] ?? 24) }, (_, at) => firstSeed + at)

type Step = () => unknown

async function play(seed: number): Promise<Outcome> {
  const random = new Random(Math.imul(seed, 0x2c1b3c6d) ^ 0x5bd1e995)
  const voters = random.pick([2, 3, 3, 3, 3, 3, 5, 5])
  await using nodes = await WrongStateCluster.start({ seed, voters })
  const [faulty = '', ...others] = random.shuffled(nodes.members)
  const away = others.splice(0, Math.floor((voters - 1) / 2))
  const stop = (id: string) => nodes.down(id, random.pick(['stop', 'crash', 'losePower'] as const))
  const restart = (id: string) => stop(id).then(() => nodes.up(id))
  const anyMember = () => random.pick(nodes.members)
  const add = async (how: Parameters<typeof nodes.add>[0]) =>
    (await nodes.add(how)) ?? expect.unreachable('a healthy cluster takes a member')

  if (random.happens(0.2)) await nodes.up(await add({ readOnly: true }))
  for (const id of away) await stop(id)
  await nodes.fill(90)
  if (away[0] !== undefined && random.happens(0.3)) {
    await nodes.lose(away[0])
    away[0] = await add({ replaces: away[0] })
  } else if (voters === 2) away.push(await add({ readOnly: random.happens(0.5) }))
  await nodes.garble(faulty)
  await delay(random.pick([0, 600, 3000, 3000, 3000, 3000, 3000, 3000]))

  const noise: Step[] = [
    () => stop(anyMember()),
    () => nodes.up(anyMember()),
    () => nodes.up(anyMember()),
    () => restart(anyMember()),
    () => nodes.isolate(anyMember()),
    () => nodes.cluster.network.heal(),
    () => nodes.lead(anyMember()),
    () => nodes.fill(random.pick([16, 90])),
    () => delay(random.pick([300, 3000])),
  ]
  // One side leaves, the members that were away come back, and the log moves on.
  const [leaving, staying] = random.happens(0.7) ? [others, [faulty]] : [[faulty], others]
  const plot: Step[] = [
    async () => {
      for (const id of leaving) await (random.happens(0.8) ? stop(id) : nodes.isolate(id))
    },
    async () => {
      if (random.happens(0.5)) for (const id of staying) await restart(id)
    },
    () => nodes.up(...away),
    () => delay(random.pick([5000, 65_000])),
    () => nodes.lead(random.pick([...staying, ...away])),
    () => nodes.fill(random.pick([24, 90])),
  ]
  for (const step of plot) {
    while (random.happens(0.3)) await random.pick(noise)()
    if (random.happens(0.95)) await step()
  }
  if (voters > 2 && random.happens(0.15)) await nodes.lose(random.pick([faulty, ...away.slice(-1)]))
  return await nodes.operate()
}

it.each(seeds)(
  "a difference that a voter has noticed never ends in silence, and the manual's steps mend it: seed %d (rule 9)",
  (seed) =>
    inVirtualTime(async () => {
      expect(await play(seed)).toBeOneOf(['healed', 'mended', 'reported', 'recovered', 'unseen'])
    })(),
)

// Compares the queue of writes with its definition: a write waits for the earlier writes that overlap it.

import { expect, it } from 'vitest'
import { PlaceInWriteOrder, WriteOrder, type WriteTarget } from '../../../src/sdk/model/write-order.ts'
import { Random } from '../../../src/testing/simulator/random.ts'

// UTF-16 and UTF-8 sort the last three letters differently.
const letters = ['', 'a', 'b', '\uffff', '\u{10000}', '\u{10ffff}']
const keys = [...new Set(letters.flatMap((first) => letters.map((second) => first + second)))]

function isBefore(one: string, other: string): boolean {
  return Buffer.compare(Buffer.from(one), Buffer.from(other)) < 0
}

function keysOf(target: WriteTarget): string[] {
  if (target.bounds === undefined) return [target.key]
  const { prefix, start, end } = target.bounds
  return keys.filter(
    (key) => key.startsWith(prefix) && !isBefore(key, start) && (end === '' || isBefore(key, end)),
  )
}

type Write = {
  readonly place: PlaceInWriteOrder
  readonly keys: string[]
  readonly earlier: Write[]
  hasEnded: boolean
}

it.each([1, 2, 3])(
  'a write is first, or joins a batch, exactly when no overlapping write is left behind: seed %i',
  (seed) => {
    const random = new Random(seed)
    const bound = () => (random.pick([true, false]) ? '' : random.pick(keys))
    const target = (): WriteTarget =>
      random.pick([true, true, false])
        ? { store: 's', key: random.pick(keys) }
        : { store: 's', bounds: { prefix: random.pick(letters), start: bound(), end: bound() } }
    const order = new WriteOrder()
    const queue = new Set<Write>()
    const awaitedBy = ({ earlier }: Write) => earlier.filter((write) => queue.has(write))
    for (let step = 0; step < 1000; step++) {
      if (queue.size < 12) {
        const targets = [target(), target()]
        const written = targets.flatMap(keysOf)
        const earlier = [...queue].filter((write) => write.keys.some((key) => written.includes(key)))
        queue.add({ place: order.enter(targets), keys: written, earlier, hasEnded: false })
      } else {
        const ending = random.pick([...queue])
        ending.hasEnded = true
        ending.place.leave()
        for (const write of queue) if (write.hasEnded && awaitedBy(write).length === 0) queue.delete(write)
      }
      const firsts = [...queue].filter((write) => awaitedBy(write).length === 0)
      expect([...queue].map(({ place }) => place.isFirstInWriteOrder)).toEqual(
        [...queue].map((write) => firsts.includes(write)),
      )

      const mayJoin = ({ placeNumber }: PlaceInWriteOrder) => (placeNumber + step) % 5 !== 0
      const batch: Write[] = []
      for (const write of queue)
        if ((write.hasEnded || mayJoin(write.place)) && awaitedBy(write).every((one) => batch.includes(one)))
          batch.push(write)
      const places = PlaceInWriteOrder.withDependents(
        firsts.map(({ place }) => place).filter(mayJoin),
        mayJoin,
      )
      expect(places.map(({ placeNumber }) => placeNumber)).toEqual(
        batch.map(({ place }) => place.placeNumber),
      )
    }
  },
)

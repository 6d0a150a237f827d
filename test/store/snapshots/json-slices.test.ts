// The sliced parser must agree with `JSON.parse`, because older versions used `JSON.parse` to apply the
// restores in the log.

import { expect, it } from 'vitest'
import { runToCompletion } from '../../../src/runtime/yielding.ts'
import { parseObjectInSlices } from '../../../src/store/snapshots/json-slices.ts'
import { Random } from '../../../src/testing/simulator/random.ts'

const long = JSON.stringify('ä"]\\'.repeat(10_000))

function resultOf(parse: () => unknown): unknown {
  try {
    const parsed = parse()
    return typeof parsed === 'object' && parsed !== null && !Array.isArray(parsed) ? parsed : 'refused'
  } catch (error) {
    if (error instanceof SyntaxError) return 'refused'
    throw error
  }
}

function expectSame(text: string): void {
  const sliced = resultOf(() => runToCompletion(parseObjectInSlices(Buffer.from(text))))
  expect(sliced, text.replaceAll(long, '"long"')).toEqual(resultOf(() => JSON.parse(text)))
}

it('parsing a long JSON array in slices gives the same result as JSON.parse, also for malformed arrays', () => {
  for (const items of ['L,1,L,[L,2]', 'L,', 'L, ', 'L,,1', ',L', 'L,1}', 'L,{"a":[L,1]},L'])
    expectSame(`{"a":[${items.replaceAll('L', long)}],"b":[]}`)
})

it('accepts and rejects the same texts as JSON.parse when up to two characters are changed at random', () => {
  const random = new Random(1)
  for (let left = 3000; left > 0; left--) {
    const text = [...'{"a":[1,{"b":[2]},"],\\""],"c":{"d":[3]},"e":[],"a":[[4]]}']
    for (let edits = random.below(3); edits > 0; edits--)
      text.splice(random.below(text.length), random.below(2), random.pick(['', ...'[]{},:"\\ 1']))
    expectSame(text.join(''))
  }
})

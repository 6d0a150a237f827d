// Tests that an import reads its next batch while it sends one, and still sends and fails in order.

import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { forEachReadingAhead } from '../../../src/cli/import/import.ts'

async function stepsOf({ unreadable, refused }: { readonly unreadable?: number; readonly refused?: number }) {
  const steps: string[] = []
  async function* batches() {
    for (const batch of [1, 2, 3]) {
      if (batch === unreadable) throw new Error(`cannot read ${batch}`)
      steps.push(`read ${batch}`)
      yield batch
    }
  }
  await forEachReadingAhead(batches(), async (batch) => {
    await turn()
    if (batch === refused) throw new Error(`refused ${batch}`)
    steps.push(`sent ${batch}`)
  }).catch((error: Error) => steps.push(error.message))
  return steps.join(', ')
}

it('reads one batch ahead, and no further', async () => {
  expect(await stepsOf({})).toBe('read 1, read 2, sent 1, read 3, sent 2, sent 3')
})

it('sends nothing after a refused batch', async () => {
  expect(await stepsOf({ refused: 1 })).toBe('read 1, read 2, refused 1')
})

it('finishes the batch in flight before it reports a malformed row, and prefers the error of that batch', async () => {
  expect(await stepsOf({ unreadable: 2 })).toBe('read 1, sent 1, cannot read 2')
  expect(await stepsOf({ unreadable: 2, refused: 1 })).toBe('read 1, refused 1')
})

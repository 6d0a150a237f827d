// Tests the results of commands on their way from the node's thread to a client thread.

import { expect, it } from 'vitest'
import type { WriteTiming } from '../../src/node/node-api.ts'
import type { OperationResult } from '../../src/store/model/outcomes.ts'
import { mapReadValues, resultsMessageOf, resultsOf } from '../../src/threads/thread-messages.ts'

it('sends a repeated result of a transaction once', () => {
  const repeated = (count: number, deleted: boolean) =>
    new Array<OperationResult>(count).fill({ type: 'deleted', deleted })
  const results = [...repeated(20, true), ...repeated(1, false), ...repeated(2, true)]
  const outcome = { type: 'transaction', revision: 5, succeeded: true, results } as const
  const settled = [{ value: { outcome, revision: 5, timing: {} as WriteTiming } }]
  const message = mapReadValues(resultsMessageOf(settled), (value) => value)
  expect(message.outcomes).toMatchObject([{ results: { length: 3 } }])
  expect(resultsOf(message)).toEqual(settled)
})

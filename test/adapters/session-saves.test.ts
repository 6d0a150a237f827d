// Tests which of a session's joined saves fail with the error of their write.

import { expect, it } from 'vitest'
import { sessionSaver } from '../../src/adapters/session-saves.ts'
import { TrivetError } from '../../src/protocol/errors.ts'
import type { Store } from '../../src/sdk/index.ts'

it.each([
  ['request-too-large', 'only the last save', ['saved', 'request-too-large'], 2],
  ['outcome-unknown', 'all saves, and writes no older one', ['outcome-unknown', 'outcome-unknown'], 1],
] as const)('a joined write that ends with %s fails %s', async (code, _, outcomes, writeCount) => {
  let writes = 0
  const update = async () => {
    if (++writes === 1) throw new TrivetError(code, '')
  }
  const save = sessionSaver({ update } as unknown as Store)
  const saveOnce = () =>
    save('session/a', { id: 'a', expectedGeneration: 'a', json: '{}', ttlMs: 1000 }).then(
      () => 'saved',
      (error: TrivetError) => error.code,
    )
  expect([await Promise.all([saveOnce(), saveOnce()]), writes]).toEqual([outcomes, writeCount])
})

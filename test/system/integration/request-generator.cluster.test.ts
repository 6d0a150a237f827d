// A short run of the request generator. `npm run requests` makes the long run.

import { expect, it } from 'vitest'
import { defaultThreads } from '../../support/process-cluster.ts'
import { generate } from '../requests/run.ts'

it.concurrent.each([
  { threads: defaultThreads, seed: 1, rounds: 6 },
  { threads: 0, seed: 11, rounds: 3 },
])(
  'generated requests crash no node and get only documented responses, with $threads client threads',
  async (options) => {
    const some = expect.any(Number)
    expect((await generate(options)).responses).toMatchObject({
      rest: { 200: some, 'invalid-request': some, unauthenticated: some },
      batch: { 200: some },
      transaction: { 200: some },
      mattermost: { 200: some },
      redis: { OK: some, UNSUPPORTED: some, NOPERM: some },
      embedded: { OK: some },
      'large range': { 200: some },
      raw: { HTTP: some, RESP: some },
    })
  },
)

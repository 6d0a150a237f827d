// A program that a released SDK completes with time to spare must not fail with today's SDK.

import { expect, it } from 'vitest'
import * as today from '../../../src/sdk/index.ts'
import { importReleasedSdk } from '../../compatibility/release.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { findBreak, generateProgram } from './programs.ts'

const releases = {
  '0.5.0': await importReleasedSdk('9b263ad3'),
  '0.6.0': await importReleasedSdk('f1b04c23'),
}
const firstSeed = Number(process.env['TRIVET_SEED'] ?? 1)
const seedCount = Number(process.env['TRIVET_SEEDS'] ?? 250)

it('no generated program fails that a release completes in two thirds of its timeout', async () => {
  const breaks: string[] = []
  for (let seed = firstSeed; seed < firstSeed + seedCount; seed++) {
    await inVirtualTime(async () => {
      const found = await findBreak(today, releases, generateProgram(seed))
      if (found !== undefined) breaks.push(`seed ${seed}: ${found}`)
    })()
  }
  expect(breaks).toEqual([])
})

it.each([4077, 4196, 4267])(
  'a distant client without a session does not take its link for slow: seed %i',
  inVirtualTime(async (seed: number) => {
    const program = generateProgram(seed)
    expect(program).toMatchObject({ roundTripMs: 600, hasIdempotencyKeys: true, isNewClient: true })
    expect(await findBreak(today, releases, program)).toBeUndefined()
  }),
)

// A program that a released SDK completes with time to spare must not fail with today's SDK.

import { expect, it } from 'vitest'
import * as today from '../../../src/sdk/index.ts'
import { importReleasedSdk } from '../../compatibility/release.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { findBreak, findLoss, generateProgram, generateService, runProgram } from './programs.ts'

const releases = {
  '0.5.0': await importReleasedSdk('0.5.0'),
  '0.6.0': await importReleasedSdk('0.6.0'),
  '0.7.0': await importReleasedSdk('0.7.0'),
  '0.7.1': await importReleasedSdk('0.7.1'),
  '0.7.2': await importReleasedSdk('0.7.2'),
  '0.7.3': await importReleasedSdk('0.7.3'),
  '0.7.4': await importReleasedSdk('0.7.4'),
  '0.7.5': await importReleasedSdk('0.7.5'),
  '0.7.6': await importReleasedSdk('0.7.6'),
  '0.7.7': await importReleasedSdk('0.7.7'),
  '0.8.0': await importReleasedSdk('0.8.0'),
}
const firstSeed = Number(process.env['TRIVET_SEED'] ?? 1)
const seedCount = Number(process.env['TRIVET_SEEDS'] ?? 250)

it('no generated program fails that a release completes in two thirds of its timeout', async () => {
  const breaks: string[] = []
  // A program may run three times for each release.
  const limitMinutes = 3 * Object.keys(releases).length
  for (let seed = firstSeed; seed < firstSeed + seedCount; seed++) {
    await inVirtualTime(async () => {
      const found = await findBreak(today, releases, generateProgram(seed))
      if (found !== undefined) breaks.push(`seed ${seed}: ${found}`)
    }, limitMinutes)()
  }
  expect(breaks).toEqual([])
})

it('through an outage, about as many calls succeed as with any release', async () => {
  const losses: string[] = []
  for (let seed = firstSeed; seed < firstSeed + seedCount / 10; seed++) {
    await inVirtualTime(async () => {
      const found = await findLoss(today, releases, generateService(seed, 'an outage'))
      if (found !== undefined) losses.push(`seed ${seed}: ${found}`)
    })()
  }
  expect(losses).toEqual([])
})

it(
  'a client that overloads a slow node uses most of its capacity',
  inVirtualTime(async () => {
    const load = {
      timeoutMs: 5000,
      writesPerSecond: 600,
      pauseMs: 1000 / 1200,
      burstCalls: 0,
      callCount: 18_000,
      sharedKeys: 18_000,
    }
    const { errorCodes } = await runProgram(today, { ...generateService(1, 'a slow node'), ...load })
    expect(load.callCount - errorCodes.length).toBeGreaterThan(0.8 * 15 * load.writesPerSecond)
  }),
)

it.each([5, 8, 15])(
  'a client does not take its own overload of busy keys for an outage: seed %i',
  inVirtualTime(async (seed: number) => {
    const program = generateService(seed, 'busy keys')
    expect(program.burstCalls).toBeGreaterThan(0)
    expect(await findLoss(today, { '0.7.0': releases['0.7.0'] }, program)).toBeUndefined()
  }),
)

it.each([4077, 4196, 4267])(
  'a distant client without a session does not take its link for slow: seed %i',
  inVirtualTime(async (seed: number) => {
    const program = generateProgram(seed)
    expect(program).toMatchObject({ roundTripMs: 600, hasIdempotencyKeys: true, isNewClient: true })
    expect(await findBreak(today, releases, program)).toBeUndefined()
  }),
)

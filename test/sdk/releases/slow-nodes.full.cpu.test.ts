// A client that overloads a slow node must complete about as many calls as with a released SDK.

import { expect, it } from 'vitest'
import * as today from '../../../src/sdk/index.ts'
import { importReleasedSdk } from '../../compatibility/release.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { findLoss, generateService } from './programs.ts'

const releases = {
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
/** The releases run one after the other in the same virtual time. */
const limitMinutes = 2 * Object.keys(releases).length
const firstSeed = Number(process.env['TRIVET_SEED'] ?? 1)
const seedCount = Number(process.env['TRIVET_SEEDS'] ?? 5)

it.each(Array.from({ length: seedCount }, (_, n) => firstSeed + n))(
  'on a slow node, about as many calls succeed as with any release: seed %i',
  inVirtualTime(async (seed: number) => {
    expect(await findLoss(today, releases, generateService(seed, 'a slow node'))).toBeUndefined()
  }, limitMinutes),
)

it.each(Array.from({ length: 6 * seedCount }, (_, n) => firstSeed + n))(
  'with busy keys on a slow node, about as many calls succeed as with any release: seed %i',
  inVirtualTime(async (seed: number) => {
    expect(await findLoss(today, releases, generateService(seed, 'busy keys'))).toBeUndefined()
  }, limitMinutes),
)

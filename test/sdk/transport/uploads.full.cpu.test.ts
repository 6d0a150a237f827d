// The uploads that stay open must not cost an overloaded client its writes. 0.7.1 gave up each overdue upload.

import { expect, it } from 'vitest'
import * as today from '../../../src/sdk/index.ts'
import { importReleasedSdk } from '../../compatibility/release.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { generateUploads, runUploads } from './uploads.ts'

const release = await importReleasedSdk('0.7.1')
const firstSeed = Number(process.env['TRIVET_SEED'] ?? 1)
const seedCount = Number(process.env['TRIVET_SEEDS'] ?? 30)

// The test compares sums, because a single overloaded program varies with the jitter of its backoff.
it.each(['uplink', 'node'] as const)(
  'behind a slow %s, no fewer large values are written than with a release',
  async (bottleneck) => {
    let gain = 0
    for (let seed = firstSeed; seed < firstSeed + seedCount; seed++) {
      await inVirtualTime(async () => {
        const uploads = generateUploads(seed, bottleneck)
        gain += (await runUploads(today, uploads)).length - (await runUploads(release, uploads)).length
      })()
    }
    expect(gain).toBeGreaterThanOrEqual(0)
  },
)

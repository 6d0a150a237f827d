// Tests large values at several endpoints: a slow upload must finish, and a frozen node must not hold up the call.

import { expect, it } from 'vitest'
import * as today from '../../../src/sdk/index.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { runUploads } from './uploads.ts'

const patientClient = { endpointCount: 3, timeoutMs: 45_000, valueKiB: 100 }

it.each([
  { uploadMs: 9000, silentAttempts: 0 },
  { uploadMs: 15_000, silentAttempts: 0 },
  { uploadMs: 9000, silentAttempts: 1 },
])(
  'an upload finishes although its copies share the uplink: %o',
  inVirtualTime(async (link: { uploadMs: number; silentAttempts: number }) => {
    expect(await runUploads(today, { ...patientClient, ...link })).toHaveLength(1)
  }),
)

it.each([
  [1, 2],
  [2, 7],
  [4, 14],
])(
  'a large value gets past %i silent attempts in %i s',
  inVirtualTime(async (silentAttempts: number, seconds: number) => {
    const durations = await runUploads(today, { ...patientClient, uploadMs: 10, silentAttempts })
    expect(durations.map((ms) => Math.round(ms / 1000))).toEqual([seconds])
  }),
)

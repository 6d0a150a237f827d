// A write to a node whose certificate is refused was never sent, so its outcome is known.

import { expect, it } from 'vitest'
import { classifyFailure } from '../../../src/sdk/transport/retry-rules.ts'

it.each(['CERT_HAS_EXPIRED', 'UNSPECIFIED'])('a write has no effect if TLS fails with %s', (code) => {
  const failure = new TypeError('fetch failed', { cause: Object.assign(new Error('refused'), { code }) })
  expect(classifyFailure(failure, 'once', 'https://n1.test')).toMatchObject({ mayHaveTakenEffect: false })
})

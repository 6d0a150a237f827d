// Reads that wait until the node has applied a revision.

import { describe, expect, it } from 'vitest'
import { RevisionWaiters } from '../../../src/node/reads/revision-waiters.ts'

describe('reads with minRevision', () => {
  function setUp(maxWaiting = 10) {
    const state = { revision: 5 }
    const waiters = new RevisionWaiters({ maxWaiting, appliedRevision: () => state.revision })
    return { state, waiters }
  }

  it('a read with minRevision proceeds as soon as that revision is applied', async () => {
    const { state, waiters } = setUp()
    await waiters.add(5, { deadline: 100 })
    const later = waiters.add(7, { deadline: 100 })
    state.revision = 7
    waiters.releaseAppliedReads()
    await later
  })

  it('a read with minRevision fails with deadline-exceeded if that revision is not applied in time', async () => {
    const { waiters } = setUp()
    const late = waiters.add(7, { deadline: 100 })
    waiters.tick(99)
    waiters.tick(100)
    await expect(late).rejects.toMatchObject({ code: 'deadline-exceeded' })
  })

  it('limits the number of reads that wait for a revision, and frees the slot of an aborted read', async () => {
    const { waiters } = setUp(1)
    const controller = new AbortController()
    const first = waiters.add(9, { deadline: 100, signal: controller.signal })
    await expect(waiters.add(9, { deadline: 100 })).rejects.toMatchObject({ code: 'overloaded', limit: 1 })
    controller.abort(new Error('enough'))
    await expect(first).rejects.toThrow('enough')
    const next = waiters.add(9, { deadline: 50 })
    waiters.tick(50)
    await expect(next).rejects.toMatchObject({ code: 'deadline-exceeded' })
  })
})

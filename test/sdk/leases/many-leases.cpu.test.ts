// Each request in flight needs a connection, so a client's requests must not grow with its leases.

import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { simulate } from '../../../src/testing/index.ts'

it('a client keeps 600 leases through a pause of 3 s with few requests in flight', () =>
  simulate({ seed: 1, nodes: 1 }, async (cluster) => {
    let pause: Promise<void> | undefined
    let [inFlight, mostInFlight] = [0, 0]
    await using client = connect({
      endpoints: cluster.endpoints,
      token: cluster.token,
      fetch: async (url, init) => {
        mostInFlight = Math.max(mostInFlight, ++inFlight)
        try {
          await pause
          return await fetch(url, init)
        } finally {
          inFlight -= 1
        }
      },
    })
    const leases = []
    // The leases begin at different times, so that their renewals come due all the time.
    for (let group = 0; group < 150; group++) {
      leases.push(...(await Promise.all([1, 2, 3, 4].map(() => client.lease('10s')))))
      await cluster.advance('20ms')
    }
    pause = new Promise((resolve) => setTimeout(resolve, 3000))
    await cluster.advance('10s')
    expect(leases.filter(({ signal }) => signal.aborted)).toEqual([])
    expect(await client.leases()).toHaveLength(600)
    expect(mostInFlight).toBeLessThan(50)
  }))

it('close revokes more leases than the cluster can within one timeout, and soon gives up in an outage', () =>
  simulate({ seed: 1, nodes: 1 }, async (cluster) => {
    /** Resolves with the duration of `close`, at a node that needs `revokeMs` for each lease. */
    const timeToClose = async (revokeMs: number) => {
      let busyUntil = 0
      const client = connect({
        endpoints: cluster.endpoints,
        token: cluster.token,
        fetch: async (url, init) => {
          const body = init.body instanceof Uint8Array ? new TextDecoder().decode(init.body) : ''
          const leaseCount = body.split('revokeLease').length - 1
          busyUntil = Math.max(busyUntil, performance.now()) + leaseCount * revokeMs
          await sleep(busyUntil - performance.now(), undefined, { signal: init.signal ?? undefined })
          return fetch(url, init)
        },
      })
      await Promise.all(Array.from({ length: 2000 }, () => client.lease('1h')))
      const startedAt = performance.now()
      await client.close()
      return performance.now() - startedAt
    }
    await timeToClose(3)
    expect((await cluster.client().leases()).length).toBe(0)
    expect(await timeToClose(1000)).toBeLessThan(10_000)
  }))

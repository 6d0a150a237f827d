// A write that every node refuses has the outcome `none`, however far away its client is (rule 17).

import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { connectRemote } from '../../../src/sdk/client.ts'
import { connect, type TrivetError } from '../../../src/sdk/index.ts'
import { simulate } from '../../../src/testing/index.ts'

/** Resolves with the outcome and code of the error, or with `done`. */
function endOf(write: Promise<unknown>): Promise<string> {
  return write.then(
    () => 'done',
    (error: TrivetError) => `${error.outcome} ${error.code}`,
  )
}

it.each([20, 200, 450])(
  'without a quorum, every write fails with a definite refusal, never an unknown outcome: network delay %i ms',
  async (delayMs) => {
    await simulate({ seed: 1 }, async (cluster) => {
      const { endpoints, token } = cluster
      const clients = [
        connect({ endpoints, token }),
        connect({ endpoints: endpoints.slice(0, 1), token }),
        // The client of the command line.
        connectRemote({ endpoints, token }, { usesIdempotencyKeysInsteadOfSession: true }),
      ]
      for (const client of clients) await client.store('default').set('a', '1')
      await cluster.kill('n2')
      await cluster.kill('n3')
      await cluster.advance('5s')
      // The delay begins only now, so the clients have not measured it yet.
      cluster.delay('n1', delayMs)

      const runs = clients.map(async (client) => {
        const store = client.store('default')
        expect(await endOf(store.set('a', '2'))).toBe('none no-leader')
        expect(await endOf(client.rotateToken('any'))).toBe('none no-leader')
        expect(await endOf(store.deleteRange({ prefix: 'a' }))).toBe('none no-leader')
        // These writes share requests with older writes, or wait behind a write of their key.
        const writes: Promise<string>[] = []
        for (let count = 0; count < 24; count++) {
          writes.push(endOf(store.set(`own/${count}`, '')), endOf(store.increment('shared')))
          await sleep(count % 3 === 0 ? 5 : 230)
        }
        expect((await Promise.all(writes)).filter((end) => !end.startsWith('none '))).toEqual([])
      })
      await Promise.all(runs)
    })
  },
)

it('a write whose response is lost keeps its unknown outcome, although a later attempt is refused', () =>
  simulate({ seed: 1 }, async (cluster) => {
    const store = cluster.client('app').store('default')
    await store.set('a', '1')
    cluster.delay('app', '200ms')
    cluster.loseResponse('app')
    const end = endOf(store.set('a', '2'))
    await sleep(300)
    expect(await cluster.client('near').store('default').getText('a')).toBe('2')
    await cluster.kill('n2')
    await cluster.kill('n3')
    await cluster.kill('n1')
    await cluster.restart('n1')
    expect(await end).toBe('unknown outcome-unknown')
  }))

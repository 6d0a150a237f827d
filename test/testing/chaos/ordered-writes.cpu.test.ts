// Runs the chaos client for unawaited writes of all kinds on simulated nodes (rule 18).

import { expect, it } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { checkOrderAndEffects } from '../../../src/testing/chaos/clients/ordered-writes.ts'
import { simulate } from '../../../src/testing/index.ts'
import { Random } from '../../../src/testing/simulator/random.ts'

const burst = { prefix: 'burst/', callCount: 40, maxPauseMs: 200 }

it.each([1, 2, 3])(
  'unawaited writes of all kinds take effect once and in order, under faults: seed %i',
  async (seed) => {
    await simulate({ seed, faults: true }, async (cluster) => {
      const random = new Random(seed)
      const wereEffectsChecked: boolean[] = []
      for (const name of 'abcde') {
        const client = cluster.client(name)
        cluster.loseResponse(name)
        wereEffectsChecked.push(
          await checkOrderAndEffects(client, client.store('default'), { ...burst, random }),
        )
      }
      expect(wereEffectsChecked).toContain(true)
    })
  },
)

it('the check notices a write that takes effect twice', () =>
  simulate({ seed: 1, nodes: 1 }, async ({ endpoints, token }) => {
    const client = connect({ endpoints, token })
    const store = client.store('default')
    const set = store.set.bind(store)
    store.set = async (key, value, options) => {
      if (value === '0') await set(key, 'an attempt whose response is lost')
      return set(key, value, options)
    }
    const random = Object.assign(new Random(1), { happens: () => true })
    await expect(checkOrderAndEffects(client, store, { ...burst, callCount: 1, random })).rejects.toThrow(
      'twice',
    )
  }))

// Clients that read past revisions at random nodes during the faults, and an admin client that changes the
// history's limits and purges keys (rule 32).

import { TrivetError } from '../../../../src/protocol/errors.ts'
import type { Command } from '../../../../src/store/model/commands.ts'
import type { HistoryPoint } from '../../../../src/store/model/history.ts'
import { logTimeOf, wallTimeOf } from '../../../../src/store/model/times.ts'
import { type Cluster, token } from '../cluster.ts'

const store = 'default'

export function runPastReads(
  cluster: Cluster,
  keys: readonly string[],
): { readonly stop: () => Promise<void> } {
  const { world, oracle, observer } = cluster
  const random = world.random()
  let isStopped = false

  const command = (): Command => {
    if (random.happens(0.2))
      return { type: 'purgeHistory', token, store, purgedKey: Buffer.from(random.pick(keys)), after: 0 }
    const changes = {
      history: random.pick([null, 500, 2000, 600_000, 600_000]),
      historyBytes: random.pick([null, null, 20_000]),
    }
    return { type: 'updateStore', token, name: store, changes }
  }

  const act = async () =>
    cluster.within(random.pick(cluster.ids), async (node) => {
      const { state } = node
      const reach = state.store(store)?.reach
      if (reach === undefined || random.happens(0.04)) {
        await node.execute(command(), { deadline: world.now + 500 })
        return
      }
      const { offsets } = state
      const at: HistoryPoint = random.happens(0.3)
        ? { time: wallTimeOf(reach.time + random.below(1500), offsets) }
        : { revision: reach.revision + random.below(state.revision - reach.revision + 1) }
      try {
        const { items } = await state.readHistory({ type: 'list', store, at, limit: 1000, maxBytes: 2 ** 20 })
        // If the offset has moved meanwhile, the time may mean another moment.
        if ('time' in at && state.offsets !== offsets) return
        const wrong = oracle.differenceAt('time' in at ? { time: logTimeOf(at.time, offsets) } : at, items)
        if (wrong !== undefined)
          observer.reportViolation('a read of the past shows what was', `${JSON.stringify(at)}: ${wrong}`)
        cluster.count('reads of the past')
      } catch (error) {
        if (!(error instanceof TrivetError))
          observer.reportViolation('a read of the past ends with an answer', String(error))
      }
    })

  const loop = async () => {
    while (!isStopped) {
      await world.sleep(random.below(120))
      await act().catch(() => 'the node is down or cut off')
    }
  }
  const running = Promise.all([loop(), loop()])
  return {
    stop: async () => {
      isStopped = true
      await running
    },
  }
}

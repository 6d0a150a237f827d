// Tests how a repair stops. `state-supervisor.slow.test.ts` tests the repairs themselves, in complete nodes.

import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { StateRepair } from '../../../src/node/repair/state-repair.ts'

type Options = ConstructorParameters<typeof StateRepair>[0]

it('a repair stops only after its running step has ended, because the node then closes its storage', async () => {
  const snapshotsPaused = Promise.withResolvers<void>()
  const events: string[] = []
  const repair = new StateRepair({
    replica: { loseState: () => undefined, status: {} },
    onStateClosed: () => undefined,
    pauseSnapshots: () => snapshotsPaused.promise,
    resumeSnapshots: () => events.push('step ended'),
  } as unknown as Options)
  repair.begin({ type: 'corrupt', why: 'a read has failed' })
  const stopped = repair.stop().then(() => events.push('stopped'))
  await turn()
  snapshotsPaused.resolve()
  await stopped
  expect(events).toEqual(['step ended', 'stopped'])
})

// Tests `LeaderTask`, the loop that all background tasks of a leader share.

import { setImmediate as turn } from 'node:timers/promises'
import { pino } from 'pino'
import { expect, it } from 'vitest'
import { LeaderTask, type LeaderTaskOptions } from '../../../src/node/maintenance/leader-task.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { realClock } from '../../../src/runtime/clock.ts'

class Task extends LeaderTask<LeaderTaskOptions> {
  protected async runRound(): Promise<void> {
    if (this.isLeader) await this.propose({ type: 'limitHistory', budgetBytes: 1 })
  }

  protected failureMessage(isRefusal: boolean): string {
    return isRefusal ? 'refused' : 'failed'
  }
}

function setUp() {
  const proposed: PromiseWithResolvers<void>[] = []
  const lines: { level: number; msg: string }[] = []
  const execute = () => {
    const outcome = Promise.withResolvers<void>()
    proposed.push(outcome)
    return outcome.promise
  }
  const logger = pino({ level: 'debug' }, { write: (line) => lines.push(JSON.parse(line)) })
  const task = new Task({ replica: { raft: { role: 'leader' }, execute }, clock: realClock, logger })
  return { task, proposed, lines }
}

it("runs the leader's background task one round at a time, and retries after a failure", async () => {
  const { task, proposed, lines } = setUp()
  for (const error of [new TrivetError('no-leader', 'There is no leader'), new Error('unreadable')]) {
    const ticks = [task.tick(), task.tick()]
    expect(proposed).toHaveLength(1)
    proposed.pop()?.reject(error)
    await Promise.all(ticks)
  }
  expect(lines).toMatchObject([
    { level: 20, msg: 'refused' },
    { level: 40, msg: 'failed' },
  ])
})

it('waits for the running round when a leader task is stopped, and proposes nothing afterwards', async () => {
  const { task, proposed } = setUp()
  const tick = task.tick()
  const stopped = task.stop().then(() => 'stopped')
  expect(await Promise.race([stopped, turn('waiting')])).toBe('waiting')
  proposed.pop()?.resolve()
  await Promise.all([tick, stopped])
  void task.tick()
  expect(proposed).toEqual([])
})

// A follower starts an apply one turn late. Its state may be lost or replaced in that turn, or the node may stop.

import { expect, it, vi } from 'vitest'
import { DiskActions } from '../../../src/node/replica/disk-actions.ts'
import type { Role } from '../../../src/raft/types.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'

function fakeMachine(): StateMachine {
  return { apply: vi.fn(async () => []) } as unknown as StateMachine
}

/** Starts an apply. `endTurn` ends the turn, and resolves when the action is over. */
function startApply(role: Role) {
  const machine = fakeMachine()
  const turn = Promise.withResolvers<void>()
  const advance = vi.fn()
  const actions = new DiskActions({
    machine,
    raft: { role, advance },
    clock: { turn: () => turn.promise },
    stopwatch: { recordApplied: () => {} },
    outcomes: { deliver: () => {} },
    onStateAdvanced: () => {},
    onActionDone: () => {},
    onFatal: (error: unknown) => expect.unreachable(String(error)),
  } as unknown as ConstructorParameters<typeof DiskActions>[0])
  const applying = actions.apply({ type: 'apply', entries: [] })
  const endTurn = () => {
    turn.resolve()
    return applying
  }
  return { actions, machine, advance, endTurn }
}

it.for([
  ['leader', 1],
  ['follower', 0],
] as const)('a %s starts %i applies before the turn ends', async ([role, count]) => {
  const { machine, advance, endTurn } = startApply(role)
  await Promise.resolve()
  expect(machine.apply).toHaveBeenCalledTimes(count)
  await endTurn()
  expect(machine.apply).toHaveBeenCalledOnce()
  expect(advance).toHaveBeenCalledOnce()
})

it.for<[string, (actions: DiskActions) => void]>([
  ['the node stops', (actions) => actions.stop()],
  ['the state is lost', (actions) => actions.replaceMachine(undefined)],
  ['another state takes over', (actions) => actions.replaceMachine(fakeMachine())],
])('a follower applies and reports nothing if %s in that turn', async ([, interrupt]) => {
  const { actions, machine, advance, endTurn } = startApply('follower')
  interrupt(actions)
  await endTurn()
  expect(machine.apply).not.toHaveBeenCalled()
  if (actions.machine !== undefined) expect(actions.machine.apply).not.toHaveBeenCalled()
  expect(advance).not.toHaveBeenCalled()
})

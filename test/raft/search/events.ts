// What can happen at one member of its own accord: timers, clients, the shell's changes of members, and harm to its disk.

import type { Member, MemberId } from '../../../src/raft/types.ts'
import { configurationOf } from '../seat.ts'
import type { Input, Replica } from './replica.ts'
import type { Fault, Scene } from './scenes.ts'
import type { World } from './world.ts'

export type Event = {
  readonly text: string
  readonly fault?: Fault
  /** The member after the event. */
  readonly happen: () => Replica
}

export const saveEnds: Input = { name: 'ends its save', act: (process) => process.finishSave() }

export function* eventsAt(replica: Replica, world: World, scene: Scene): Iterable<Event> {
  const { status } = replica
  const input = (name: string, act: Input['act']): Event => ({
    text: name,
    happen: () => replica.after({ name, act }),
  })
  if (replica.isSaving) yield input(saveEnds.name, saveEnds.act)
  if (status.role === 'leader') {
    yield input('sends heartbeats', ({ raft }) => raft.tick())
    if (status.lastIndex < scene.entries) {
      if (scene.actions.includes('write'))
        yield input('takes a write', ({ raft }) => raft.propose(new Uint8Array()))
      for (const [name, members] of changes(replica, world, scene))
        yield input(name, ({ raft }) => raft.changeConfiguration({ members }))
    }
  } else if (status.term < scene.terms) yield input('times out', (process) => process.timeOut())
  if (scene.actions.includes('read') && status.leader !== undefined) {
    const id = world.history.committed.length
    yield input(`reads after entry ${id}`, ({ raft }) => raft.readIndex(id))
  }
  if (scene.actions.includes('compact') && status.appliedIndex > status.baseIndex)
    yield input('compacts its log', (process) => process.compact())
  for (const { id, disk } of replica.wantsSnapshot ? world.replicas : []) {
    const state = disk.stateAt(disk.appliedIndex)
    if (id === replica.id) continue
    yield input(`gets a snapshot at ${state.base.index}/${state.base.term}`, (process) =>
      process.offer(state),
    )
  }
  if (world.faults > 0) yield* harms(replica, world)
}

/** The configurations that the shell of a leader may propose. */
function* changes(leader: Replica, world: World, scene: Scene): Iterable<[string, readonly Member[]]> {
  const { members } = leader.configuration
  const without = (peer: MemberId) => members.filter((member) => member.peer !== peer)
  const changed = (next: Member) => members.map((member) => (member.peer === next.peer ? next : member))
  for (const { id, disk } of world.replicas) {
    const member = members.find(({ peer }) => peer === id)
    const { rebuilding = 0 } = disk
    if (member === undefined) {
      if (scene.actions.includes('add'))
        yield [`adds ${id}`, [...members, ...configurationOf([id], [id]).members]]
      continue
    }
    if (!member.voter && leader.caughtUp.includes(id))
      yield [`promotes ${id}`, changed({ ...member, voter: true })]
    if (!without(id).some(({ voter }) => voter)) continue
    if (rebuilding > member.since)
      yield [
        `demotes ${id} from boot ${rebuilding} on`,
        changed({ ...member, voter: false, since: rebuilding }),
      ]
    if (scene.actions.includes('remove')) yield [`removes ${id}`, without(id)]
  }
}

/** Each of these ends the process and starts the next one. A member that stays down is one that no message reaches. */
function* harms(replica: Replica, world: World): Iterable<Event> {
  const harm = (fault: Fault, text: string, act: Parameters<Replica['restarted']>[1], key = text): Event => ({
    text,
    fault,
    happen: () => replica.restarted(key, act),
  })
  yield harm('crash', 'restarts', () => {})
  yield harm('crash', 'restarts without what it has applied', (disk) => {
    disk.appliedIndex = disk.base.index
  })
  const { copy } = world
  if (copy?.id === replica.id) {
    const { boot } = replica.disk
    const durable = ({ disk }: Replica) => `${disk.hardState.term} ${disk.stateAt(disk.lastIndex).terms}`
    const putBack = (fault: Fault) =>
      harm(fault, 'starts from the copy', (disk) => disk.putBack(copy.disk, boot), `copy ${copy.serial}`)
    yield putBack('older copy')
    if (world.replicas.every((other) => durable(other) === durable(replica))) yield putBack('harmless copy')
  }
  // A node without a log asks a member for the configuration.
  for (const { id, configuration } of world.replicas) {
    const own = configuration.members.find(({ peer }) => peer === replica.id)
    if (id === replica.id || own === undefined) continue
    const joining = (fault: Fault, text: string, act: Parameters<Replica['restarted']>[1]) =>
      harm(fault, `${text}, and joins through ${id}`, act, text + JSON.stringify(configuration))
    yield joining('lost log', 'loses its log', (disk) => disk.loseLog(configuration, { keepsState: true }))
    yield joining('lost log', 'loses log and state', (disk) =>
      disk.loseLog(configuration, { keepsState: false }),
    )
    yield joining('clock', 'loses log and state under a clock that was set back', (disk) => {
      disk.boot = Math.max(1, disk.boot - 1)
      disk.loseLog(configuration, { keepsState: false })
    })
    if (own.voter) continue
    yield joining('emptied', 'is emptied', (disk) => {
      disk.loseLog(configuration, { keepsState: false })
      disk.rebuilding = undefined
    })
  }
}

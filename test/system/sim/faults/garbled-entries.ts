// Flips one bit of a log entry on its way from its leader to a state. No such fault may change any data, so it
// counts as no data fault, and every node may have it at once. The node may only drop the entry, or stop.

import type { Entry } from '../../../../src/raft/types.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import type { Inside } from '../checks/observed.ts'
import type { Cluster } from '../cluster.ts'

type Garble = (entries: readonly Entry[]) => readonly Entry[]

/** Each place garbles copies, because the observer keeps the original entries to compare the logs with. */
const places = {
  'in flight': ({ replica }, garble) => {
    const step = replica.step.bind(replica)
    replica.step = (message, sender) =>
      step(message.type === 'append' ? { ...message, entries: garble(message.entries) } : message, sender)
  },
  'before its save': ({ wal }, garble) => {
    const append = wal.append.bind(wal)
    wal.append = (batch) => append({ ...batch, entries: garble(batch.entries) })
  },
  'before its apply': ({ replica: { raft } }, garble) => {
    const entriesToApply = raft.log.entriesToApply.bind(raft.log)
    raft.log.entriesToApply = (maxBytes) => {
      const entries = entriesToApply(maxBytes)
      return entries && garble(entries)
    }
  },
} satisfies Record<string, (inside: Inside, garble: Garble) => void>

/** Garbles the next entry with a checksum that passes this place of a running node. */
export function flipEntry(cluster: Cluster, random: Random, place: keyof typeof places): string | undefined {
  const machine = cluster.victim(random)
  const inside = machine?.node?.internals
  if (machine === undefined || inside === undefined) return undefined
  const where = random.next()
  let isDone = false
  const garble = (entry: Entry): Entry => {
    if (isDone || entry.type !== 'commands' || entry.data[0] === 1) return entry
    // The node may stop, which it must not do while its last write is misdirected (see `Cluster.stoppable`).
    if (cluster.isHealed || machine.disk.hasMisdirectedWrite) return entry
    isDone = true
    const data = Buffer.from(entry.data)
    const bit = Math.floor(where * data.length * 8)
    data.writeUInt8(data.readUInt8(bit >> 3) ^ (1 << (bit & 7)), bit >> 3)
    cluster.world.transcript.write(`${machine.id} flips bit ${bit} of entry ${entry.index} ${place}`)
    cluster.count(`entries garbled ${place}`)
    cluster.faultyMemories.add(machine)
    return { ...entry, data }
  }
  places[place](inside, (entries) => entries.map(garble))
  return machine.id
}

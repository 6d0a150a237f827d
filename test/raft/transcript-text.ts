// Formats events as the text of a transcript.

import type { Entry, Message } from '../../src/raft/types.ts'
import type { ClusterEvent } from './raft-cluster.ts'
import type { RaftNode } from './raft-node.ts'

/** Combines consecutive entries of one term: `1..3/1 4/2 5/2+abc`. */
export function describeEntries(entries: readonly Entry[]): string {
  const runs: { first: number; last: number; term: number; voters: string }[] = []
  for (const entry of entries) {
    const { index, term } = entry
    const voters =
      entry.type === 'configuration' ? `+${entry.configuration.members.map(({ id }) => id).join('')}` : ''
    const run = runs.at(-1)
    if (run !== undefined && run.term === term && voters === '' && run.voters === '') run.last = index
    else runs.push({ first: index, last: index, term, voters })
  }
  if (runs.length === 0) return 'nothing'
  return runs
    .map(
      ({ first, last, term, voters }) => `${first === last ? first : `${first}..${last}`}/${term}${voters}`,
    )
    .join(' ')
}

export function describeMessage(message: Message): string {
  return `${message.from}→${message.to} (${message.term}) ${describeBody(message)}`
}

function describeBody(message: Message): string {
  switch (message.type) {
    case 'preVote':
      return `pre-vote? log ${message.lastIndex}/${message.lastTerm}`
    case 'requestVote':
      return `vote? log ${message.lastIndex}/${message.lastTerm}${message.transfer ? ', sent by the leader' : ''}`
    case 'vote':
      return `${message.preVote ? 'pre-vote' : 'vote'} for ${message.askedTerm}: ${message.granted ? 'yes' : 'no'}`
    case 'append':
      return `append after ${message.prevIndex}/${message.prevTerm}: ${describeEntries(message.entries)}, commit ${message.commitIndex}`
    case 'appended':
      return `appended up to ${message.matchIndex}`
    case 'appendRejected':
      return `rejected at ${message.prevIndex}, hint ${message.hintIndex}/${message.hintTerm}`
    case 'commit':
      return `commit ${message.commitIndex}`
    case 'saved':
      return `saved up to ${message.index}`
    case 'heartbeat':
      return `heartbeat ${message.round}, commit ${message.commitIndex}`
    case 'snapshotNeeded':
      return `snapshot up to ${message.index} needed`
    case 'heartbeatAnswer':
      return `heartbeat answer ${message.round}`
    case 'readIndex':
      return `read ${message.id}?`
    case 'readIndexAnswer':
      return `read ${message.id} at ${message.index ?? 'another time'}`
    case 'timeoutNow':
      return 'campaign now'
    default:
      return message satisfies never
  }
}

export function describeEvent(event: ClusterEvent): string {
  switch (event.type) {
    case 'role':
      return `${event.member} is ${event.role} in term ${event.term}`
    case 'sent':
      return `sent: ${describeMessage(event.message)}`
    case 'delivered':
      return describeMessage(event.message)
    case 'lost':
      return `lost: ${describeMessage(event.message)}`
    case 'saving':
    case 'saved': {
      const { hardState, entries } = event.action
      const state =
        hardState === undefined ? '' : ` term ${hardState.term} vote ${hardState.votedFor ?? 'none'}`
      const log = entries.length === 0 ? '' : ` entries ${describeEntries(entries)}`
      return `${event.member} ${event.type === 'saving' ? 'saves' : 'has saved'}${state}${log}`
    }
    case 'installing':
    case 'installed': {
      const { base, keepsLaterEntries: keeps } = event.action
      const verb = event.type === 'installing' ? 'installs' : 'has installed'
      return `${event.member} ${verb} a snapshot at ${base.index}/${base.term} and ${keeps ? 'keeps its log' : 'begins its log anew'}`
    }
    case 'snapshot':
      return `${event.member} wants a snapshot up to ${event.index}`
    case 'applied':
      return `${event.member} applied ${describeEntries(event.entries)}`
    case 'fetched':
      return `${event.member} read ${describeEntries(event.entries)} from its disk`
    case 'committed':
      return `${event.member} knows ${event.index} as committed`
    case 'read':
      return `read ${event.id} at ${event.member}: ${event.index === undefined ? 'ask again' : `from ${event.index} on`}`
    default:
      return event satisfies never
  }
}

export function describeStatus(node: RaftNode): string {
  const { raft } = node
  if (raft === undefined)
    return `${node.id} is down, its disk has term ${node.disk.hardState.term} and ${node.disk.lastIndex} entries`
  const { log, term, role, leader } = raft
  const { members } = log.configuration.configuration
  const known = members.map(({ id, voter }) => (voter ? id : `(${id})`)).join('')
  const reach = `log ${log.lastIndex}/${log.lastTerm} saved ${log.savedIndex} committed ${log.commitIndex} applied ${log.appliedIndex}`
  const vote = `vote ${node.disk.hardState.votedFor ?? 'none'} in ${node.disk.hardState.term}`
  return `${node.id} ${role} in term ${term}, leader ${leader ?? 'unknown'}, ${vote}, ${reach}, members ${known}`
}

// Makes this log follow the leader's: takes entries and commits, asks for a snapshot, and answers.

import type { Log } from './log.ts'
import type { StateFeed } from './state-feed.ts'
import type { TermAndVote } from './term-and-vote.ts'
import type { MemberId, Message, MessageBody } from './types.ts'

export type FollowerOptions = {
  /** A follower that has appended more than this without applying it takes no further entries until it has applied some. */
  readonly maxUnappliedBytes: number
}

/** What a leader says about its log. */
export type LogMessage = Extract<Message, { type: 'append' | 'heartbeat' | 'commit' | 'snapshotNeeded' }>

type FollowerParts = {
  readonly log: Log
  readonly feed: StateFeed
  readonly vote: Pick<TermAndVote, 'mayAnswer'>
  /** See `Outbox`. */
  readonly send: (to: MemberId, body: MessageBody) => void
  readonly promise: (to: MemberId, body: MessageBody) => void
}

/** Every acknowledgement is a promise, so it leaves only after the entries are durable. */
export class Follower {
  readonly #maxUnappliedBytes: number
  readonly #parts: FollowerParts

  constructor(options: FollowerOptions, parts: FollowerParts) {
    this.#maxUnappliedBytes = options.maxUnappliedBytes
    this.#parts = parts
  }

  /** Takes a message of the leader of the present term. */
  step(message: LogMessage): void {
    const { log, vote, send } = this.#parts
    switch (message.type) {
      case 'append':
        if (vote.mayAnswer(message.since)) this.#onAppend(message)
        return
      case 'heartbeat':
        if (!vote.mayAnswer(message.since)) return
        log.commit(Math.min(message.commitIndex, log.lastIndex))
        send(message.from, { type: 'heartbeatAnswer', round: message.round })
        return
      case 'commit':
        log.commit(Math.min(message.commitIndex, log.lastIndex))
        return
      case 'snapshotNeeded':
        if (vote.mayAnswer(message.since)) this.#onSnapshotNeeded(message.from, message.index)
        return
      default:
        message satisfies never
    }
  }

  #onAppend(message: Extract<Message, { type: 'append' }>): void {
    const { log, feed, send, promise } = this.#parts
    const { entries, prevIndex, prevTerm } = message
    // The snapshot decides where the log continues. The leader asks again with its heartbeats.
    if (feed.isChanging) return
    // The entries are not taken and not answered. The leader asks again with its heartbeats, and by then some of the log is applied.
    const lags = !feed.isStateless && log.lagsInApplying(this.#maxUnappliedBytes)
    if (entries.length > 0 && lags) return
    const hint = log.take(prevIndex, prevTerm, entries)
    if (hint !== undefined) {
      send(message.from, { type: 'appendRejected', prevIndex, hintIndex: hint.index, hintTerm: hint.term })
      return
    }
    const matchIndex = Math.min(entries.at(-1)?.index ?? prevIndex, log.lastIndex)
    log.commit(Math.min(message.commitIndex, matchIndex))
    promise(message.from, { type: 'appended', matchIndex })
  }

  #onSnapshotNeeded(leader: MemberId, index: number): void {
    const { log, feed, promise } = this.#parts
    if (log.commitIndex >= index) promise(leader, { type: 'appended', matchIndex: index })
    else feed.need(index)
  }
}

// Deduplicates the commands that nodes resend. The state keeps a command's outcome until the origin node
// acknowledges it, so a resent command takes effect once (`safety.md`, rule 16).

import assert from 'node:assert/strict'
import { outcomeListLayout } from '../commands/outcome-bytes.ts'
import type { Row } from '../engine/overlay.ts'
import type { CommandBatch, CommandId } from '../model/commands.ts'
import type { Outcome } from '../model/outcomes.ts'
import { tableCodec, text, u8, u48 } from '../rows/layout.ts'
import { corruptStateError } from '../rows/record.ts'
import { tables } from '../rows/row-keys.ts'

export const originRows = tableCodec([tables.origins], { peer: text('utf8') }, 1, {
  incarnation: u48,
  acked: u48,
})

/**
 * One row stores the outcomes of the command numbers `segment * 64` to `segment * 64 + 63`, for one
 * incarnation of one peer.
 */
export const outcomeRows = tableCodec(
  [tables.outcomes],
  { peer: text('utf8', u8), incarnation: u48, segment: u48 },
  2,
  {
    outcomes: outcomeListLayout(u8),
  },
)

type SegmentId = ReturnType<typeof outcomeRows.readKey>

/**
 * Outcomes are kept, written and deleted in segments of 64 consecutive command numbers. A row for each
 * outcome would double the writes of every command. A single row for all outcomes would be rewritten again
 * and again while one old command is unanswered.
 */
const outcomesPerSegment = 64

type OutcomeSegment = {
  readonly id: SegmentId
  readonly outcomes: (Outcome | undefined)[]
  /**
   * Whether LevelDB may have a row for the segment. If so, the row must be deleted when the segment is
   * dropped.
   */
  mayHaveRowInLevelDb: boolean
}

/** A node that sends commands into the log. */
type OriginNode = {
  readonly peer: string
  incarnation: number
  /**
   * The node has received the outcome of every command up to this number. A late copy of such a command must
   * not take effect.
   */
  acked: number
  readonly outcomeSegments: Map<number, OutcomeSegment>
}

/**
 * The deduplication status of a command. A `new` command has not been applied before. A `decided` command was
 * applied, and its outcome is stored. Nobody waits for a `past` command: its node has acknowledged its
 * outcome, or has restarted since.
 */
export type CommandStatus =
  | { readonly type: 'new' }
  | { readonly type: 'decided'; readonly outcome: Outcome }
  | { readonly type: 'past' }

const newCommandStatus: CommandStatus = { type: 'new' }
const obsoleteCommandStatus: CommandStatus = { type: 'past' }

/**
 * The replicated table of origin nodes and their outcomes, kept completely in memory. Its size is bounded,
 * because each node limits its pending commands. The rows depend only on the log, so all members have the
 * same bytes, regardless of when they flush.
 */
export class OriginNodeTable {
  readonly #origins = new Map<string, OriginNode>()
  readonly #dirtyOrigins = new Set<OriginNode>()
  readonly #dirtySegments = new Set<OutcomeSegment>()
  readonly #droppedSegments = new Set<SegmentId>()

  /** Loads a row of the `origins` table. Load all these rows before the first row of the `outcomes` table. */
  loadOrigin(key: Uint8Array, value: Uint8Array): void {
    const { peer, incarnation, acked } = originRows.decode(key, value)
    this.#origins.set(peer, { peer, incarnation, acked, outcomeSegments: new Map() })
  }

  /** Loads a row of the `outcomes` table. */
  loadOutcomes(key: Uint8Array, value: Uint8Array): void {
    const { outcomes, ...id } = outcomeRows.decode(key, value)
    const origin = this.#origins.get(id.peer)
    // An outcome row must belong to the latest start (incarnation) of its node, or the data is corrupt. A
    // restart of the node deletes the older outcomes, in the same LevelDB batch that records the restart.
    if (origin?.incarnation !== id.incarnation) {
      throw corruptStateError(
        `it has outcomes of incarnation ${id.incarnation} of ${id.peer}, and ${origin === undefined ? 'no row of that origin' : `the origin's row is of incarnation ${origin.incarnation}`}`,
      )
    }
    origin.outcomeSegments.set(id.segment, { id, outcomes: [...outcomes], mayHaveRowInLevelDb: true })
  }

  /** Returns the origin's latest incarnation in the applied log, or 0 if none of its commands was applied. */
  incarnationOf(peer: string): number {
    return this.#origins.get(peer)?.incarnation ?? 0
  }

  /**
   * Call this before applying a batch of commands from one node (their origin). Records the node's start
   * number (incarnation), and drops the outcomes that the node has acknowledged.
   */
  beginBatch({ peer, incarnation, acked }: Omit<CommandBatch, 'commands'>): void {
    let origin = this.#origins.get(peer)
    if (origin === undefined) {
      origin = { peer, incarnation, acked: 0, outcomeSegments: new Map() }
      this.#origins.set(peer, origin)
      this.#dirtyOrigins.add(origin)
    }
    if (incarnation < origin.incarnation) return
    if (incarnation > origin.incarnation) {
      for (const segment of origin.outcomeSegments.values()) this.#dropSegment(origin, segment)
      origin.incarnation = incarnation
      origin.acked = 0
      this.#dirtyOrigins.add(origin)
    }
    if (acked > origin.acked) this.#advanceAcknowledgedNumber(origin, acked)
  }

  /** Returns the deduplication status of a command. Call `beginBatch` for its origin first. */
  recall({ peer, incarnation, number }: CommandId): CommandStatus {
    const origin = this.#requireOrigin(peer)
    if (incarnation < origin.incarnation || number <= origin.acked) return obsoleteCommandStatus
    const outcome = origin.outcomeSegments.get(Math.floor(number / outcomesPerSegment))?.outcomes[
      number % outcomesPerSegment
    ]
    return outcome === undefined ? newCommandStatus : { type: 'decided', outcome }
  }

  /** Keeps the outcome of a command that `recall` found to be new. */
  remember({ peer, number }: Pick<CommandId, 'peer' | 'number'>, outcome: Outcome): void {
    const origin = this.#requireOrigin(peer)
    const segmentNumber = Math.floor(number / outcomesPerSegment)
    let segment = origin.outcomeSegments.get(segmentNumber)
    if (segment === undefined) {
      const id = { peer, incarnation: origin.incarnation, segment: segmentNumber }
      segment = { id, outcomes: new Array(outcomesPerSegment).fill(undefined), mayHaveRowInLevelDb: false }
      origin.outcomeSegments.set(segmentNumber, segment)
    }
    segment.outcomes[number % outcomesPerSegment] = outcome
    this.#dirtySegments.add(segment)
  }

  /** Returns the rows that have changed since the last call, for the next LevelDB batch. */
  takeDirtyRows(): readonly Row[] {
    const rows: Row[] = []
    for (const origin of this.#dirtyOrigins) rows.push(originRows.encode(origin))
    for (const id of this.#droppedSegments) rows.push({ key: outcomeRows.keyOf(id), value: undefined })
    for (const segment of this.#dirtySegments) {
      rows.push(outcomeRows.encode({ ...segment.id, outcomes: segment.outcomes }))
      segment.mayHaveRowInLevelDb = true
    }
    this.#dirtyOrigins.clear()
    this.#droppedSegments.clear()
    this.#dirtySegments.clear()
    return rows
  }

  #requireOrigin(peer: string): OriginNode {
    const origin = this.#origins.get(peer)
    assert(origin !== undefined, 'beginBatch must be called for an origin before its commands')
    return origin
  }

  #advanceAcknowledgedNumber(origin: OriginNode, acked: number): void {
    // Each row holds the outcomes of 64 commands, and is deleted only once all of them are acknowledged.
    // Members write rows to disk at different times. If a row were shortened step by step, its bytes would
    // differ between members.
    for (const [segmentNumber, segment] of origin.outcomeSegments) {
      if ((segmentNumber + 1) * outcomesPerSegment - 1 <= acked) this.#dropSegment(origin, segment)
    }
    origin.acked = acked
    this.#dirtyOrigins.add(origin)
  }

  #dropSegment(origin: OriginNode, segment: OutcomeSegment): void {
    origin.outcomeSegments.delete(segment.id.segment)
    this.#dirtySegments.delete(segment)
    if (segment.mayHaveRowInLevelDb) this.#droppedSegments.add(segment.id)
  }
}

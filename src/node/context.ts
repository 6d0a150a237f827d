// What all parts of a running node share. A part picks what it needs, so that its test provides no more.

import type { Logger } from 'pino'
import type { MemberId } from '../raft/types.ts'
import type { Clock } from '../runtime/clock.ts'
import type { StatusMessage, Transport } from './transport.ts'

export type NodeContext = {
  readonly self: MemberId
  readonly transport: Transport
  readonly clock: Clock
  readonly logger: Logger
  /** The election timeout, in milliseconds. */
  readonly electionMs: number
  /** The name that people use for a peer; its peer id if none is known. */
  readonly name: (peer: MemberId) => string
  /** The latest status of another member, while it is connected and was heard lately. */
  readonly status: (peer: MemberId) => StatusMessage | undefined
  /** Ends the node, because it cannot continue. */
  readonly onFatal: (error: unknown) => void
}

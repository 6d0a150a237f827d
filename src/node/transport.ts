// The network as a replica needs it, and the messages between nodes. libp2p implements it in `libp2p/libp2p.ts`.

import type { ErrorCode } from '../protocol/errors.ts'
import type { UsageByToken } from '../protocol/usage.ts'
import type { Configuration, LogIdentity, Member, MemberId, Message, Role } from '../raft/types.ts'
import type { CommandBatch, Founding } from '../store/model/types.ts'
import type { Digest } from '../store/rows/rows.ts'
import type { StateFile } from '../store/snapshots/files.ts'
import type { ChangeResponse, RequestedChange } from './model/membership.ts'
import type { Loads } from './monitoring/load-meter.ts'

/** All messages between two nodes of a cluster. */
export type PeerMessage =
  | { readonly type: 'raft'; readonly message: Message }
  /**
   * Commands for the leader. The receiver proposes or refuses them, but never passes them on. `attempt` only grows, so that a copy of an
   * earlier message is recognized and ignored.
   */
  | { readonly type: 'forward'; readonly attempt: number; readonly batch: CommandBatch }
  /**
   * Refuses commands of an attempt that the receiver made in its present boot: they are in no log here, and will not be. As an answer to a
   * question it means that they were not found, and that they may have been applied up to the entry `after`. Nodes of earlier versions
   * neither ask this question nor answer it.
   */
  | {
      readonly type: 'forwardRefused'
      readonly attempt: number
      readonly numbers: readonly number[]
      readonly code: ErrorCode
      readonly after?: number | undefined
    }
  /** The command with this number, which is forwarded next, belongs to this span. Only sent to members that understand version 5. */
  | { readonly type: 'traced'; readonly boot: number; readonly number: number; readonly trace: string }
  /** The status of the sender. It goes to all connected nodes about twice a second. */
  | {
      readonly type: 'status'
      readonly version: string
      readonly role: Role
      readonly term: number
      readonly commitIndex: number
      readonly lastApplied: number
      /** The sender's wall clock, in milliseconds since the epoch. */
      readonly clock: number
      /** The time of the cluster, with which entries are stamped, as the sender counts it. Missing while the sender does not know it. */
      readonly time?: number
      readonly freeBytes: number
      readonly alarms: readonly string[]
      /** Where the sender can be reached, as it says itself. */
      readonly http: string
      readonly p2p: string
      /** The host and port where it serves clients of Redis. Missing if it does not serve them, and from nodes of earlier versions. */
      readonly redis?: string
      /** The highest command version that its program understands. */
      readonly commandVersion: number
      /** The index of the last configuration that the sender knows to be committed. */
      readonly configurationIndex: number
      /** Missing from nodes before command version 9. */
      readonly log?: LogIdentity
      /** Present while the cluster has not admitted the sender's log. See `TermAndVoteOptions` (rule 7). */
      readonly rebuilding?: number
      /** Its log is sound, but its state is not yet. It votes and acknowledges, but does not serve (rule 8). */
      readonly repairing: boolean
      /** The digest of its state at the last checkpoint, with the index of the entry. */
      readonly digest?: Digest
      /** The digest of the last batch of its state. In a quiet cluster all members have it at the same entry. */
      readonly writtenDigest?: Digest
      /** Its state is a copy that no other member has confirmed, so its digests outvote nobody (rule 9). */
      readonly isCopy?: true
      /** The id of the leader, as far as the sender knows. Missing if it knows none, and from nodes of earlier versions. */
      readonly leader?: string
      /** Its recent work for clients. Missing from nodes of earlier versions. */
      readonly load?: Loads
      /** Missing from nodes of earlier versions, which ignore it. */
      readonly disk?: DiskReport
    }
  /** The members by the committed configuration at `index`. Sent to a node that knows only an older one (rule 15). */
  | { readonly type: 'members'; readonly index: number; readonly members: readonly Member[] }
  /** Asks the leader to hand over to the member with the id `to`. */
  | { readonly type: 'transferLeadership'; readonly to: string }

/** What a node says of the speed of its disk (rule 14). */
export type DiskReport = {
  /** The disk hangs, or is much slower than that of another voter. */
  readonly isSick: boolean
  /** How long a synced write takes now, in milliseconds. A part is missing until its first write. */
  readonly writeMs: { readonly log?: number; readonly state?: number }
}

/** What a node tells its peers about itself, twice a second. */
export type StatusMessage = Extract<PeerMessage, { type: 'status' }>

/** A question between nodes outside of the log: about founding, joining, members and snapshots. Each gets one answer. */
export type PeerRequest =
  /** Asks what the other node knows of a cluster. */
  | { readonly type: 'whoAreYou' }
  /** Asks an empty node to make this founding durable. Answered when it is. */
  | { readonly type: 'found'; readonly founding: Founding }
  /** Every member has the founding. Asks the other node to take part. Answered when that is durable. */
  | { readonly type: 'begin'; readonly clusterId: string }
  /**
   * Asks the leader to change the members. `again`: the same change was asked for before, and its outcome is unknown. `timeoutMs`: how long
   * the asker waits for the answer.
   */
  | {
      readonly type: 'changeMembers'
      /** The name of this field is sent, so it stays. */
      readonly wish: RequestedChange
      readonly again: boolean
      readonly timeoutMs: number
    }
  /** The receiver will be removed, and must take no more requests. Answered when the present ones are finished, or after a short while. */
  | { readonly type: 'drain' }
  /** Asks for the load of the receiver by token. Only sent to members with the feature `tokenUsage`. */
  | { readonly type: 'usage' }
  /**
   * Asks the other node to hold a snapshot of its present state. Answered with `snapshot`. `files`: the format of files that the asker takes
   * (`store/snapshots/files.ts`). Earlier versions do not know this field.
   */
  | { readonly type: 'holdSnapshot'; readonly files?: number }
  /** Asks for the part of that snapshot after the position `after` (base64), or for the first part. Answered with `chunk`. */
  | { readonly type: 'sendChunk'; readonly index: number; readonly after?: string }
  /** Asks for a piece of a file of that snapshot. Answered with `chunk`. */
  | { readonly type: 'sendFile'; readonly index: number; readonly name: string; readonly offset: number }

/** What a new member needs to begin: the founding of its cluster, and the configuration that counts, with its index. */
export type Membership = {
  readonly founding: Founding
  readonly index: number
  readonly configuration: Configuration
  /**
   * The latest known boot of the new member; 0 if there is none. A node with an emptied disk has forgotten it. Its new questions and
   * commands must not be taken for earlier ones (rules 16 and 19).
   */
  readonly boot: number
}

export type PeerResponse =
  /**
   * `clusterId` is undefined if the node is empty. `begun`: it has taken part in elections, or may have. `membership`: only sent to a
   * member of the cluster.
   */
  | {
      readonly type: 'identity'
      readonly id: string
      readonly clusterId: string | undefined
      readonly begun: boolean
      readonly membership?: Membership
      /** The sender's wall clock, in milliseconds since the epoch; absent from nodes of earlier versions. */
      readonly clock?: number
      /** The highest command version that an empty sender understands; absent before version 7. */
      readonly commandVersion?: number
    }
  | ChangeResponse
  | ({ readonly type: 'usage' } & UsageByToken)
  | {
      readonly type: 'snapshot'
      readonly index: number
      readonly term: number
      readonly configuration: Configuration
      readonly digest: string
      /** If the snapshot is sent as files: their names and sizes. */
      readonly files?: readonly StateFile[]
    }
  /** A part of a snapshot, with its CRC-32. */
  | { readonly type: 'chunk'; readonly bytes: Uint8Array; readonly crc: number }
  | { readonly type: 'done' }
  | { readonly type: 'refused'; readonly reason: string }

/** How a node introduces itself when a stream opens. Its peer id is proved by the connection. */
export type Hello = {
  /** Undefined while the node is empty. */
  readonly clusterId: string | undefined
  /** The name that people use: `n1`. */
  readonly id: string
  /** See `raft/legacy/boots.ts`. 0 while the node is empty. */
  readonly boot: number
  /** Missing while the node has no log, and from nodes before command version 9. */
  readonly log?: LogIdentity | undefined
  /** Shows a receiver with its first key that the sender has the secret of the cluster (`libp2p/key-proof.ts`). In hex. */
  readonly proof?: string | undefined
}

/**
 * A peer to which a connection is kept. All its addresses are tried in turn, beginning with the one that worked last. Only connections with
 * its peer id are admitted. A peer without addresses is admitted, but not dialled.
 */
export type Peer = { readonly peer: MemberId; readonly id: string; readonly addresses: readonly string[] }

export type TransportHandlers = {
  /** Called when a whole message has arrived. `hello` is that of the stream which brought it. */
  readonly message: (from: MemberId, message: PeerMessage, hello: Hello) => void
  /** Called when a part of a long message has arrived, which shows that the sender is alive. */
  readonly progress: (from: MemberId) => void
  /** Called when messages can be sent to this peer. */
  readonly connected: (peer: MemberId) => void
  /** Called when the last connection to this peer has ended. `byUs`: this node has closed it (stop, overflow, duplicate, removal). */
  readonly disconnected: (peer: MemberId, why: { readonly byUs: boolean }) => void
  readonly request: (from: MemberId, request: PeerRequest) => Promise<PeerResponse>
  /** Called when a peer has refused this node, or this node a peer, at most once a minute for each cause. */
  readonly refused: (peer: MemberId | undefined, reason: string) => void
  /** Called when a peer says that this node is not a member of its cluster. */
  readonly turnedAway: (peer: MemberId) => void
  /** Called when a stranger proves that the key of this node is a member of its cluster, which is another one. */
  readonly claimed: (hello: Hello) => void
}

/** Counters since the start of the process, and the sizes of the outboxes. */
export type TransportCounters = {
  /** Connections that were refused because the peer is no member, or because it never finished the handshake. */
  readonly refusedConnections: number
  /** Streams that were ended because of invalid messages, an unknown version, or the id of another cluster. */
  readonly refusedStreams: number
  /** Messages that were dropped because an outbox was full or the peer was not connected. */
  readonly droppedMessages: number
  /** On all streams, with the headers of frames. */
  readonly sentBytes: number
  readonly receivedBytes: number
  /** The size of the messages that wait for each peer. */
  readonly outboxes: readonly {
    readonly peer: MemberId
    readonly lane: 'control' | 'bulk'
    readonly bytes: number
  }[]
}

/** The peer has proved its key, but gave no answer. It closed the connection or stayed silent. */
export class UnansweredError extends Error {
  override readonly name = 'UnansweredError'

  constructor(peer: MemberId, cause?: unknown) {
    super(`${peer} is reachable but does not respond.`, { cause })
  }
}

export interface Transport {
  /** The peer id of this node. */
  readonly self: MemberId
  /** Listens and dials. Rejects with a sentence for the operator if the node cannot listen on its address. */
  start(handlers: TransportHandlers): Promise<void>
  /** Changes the hello of this node, once it is founded. All streams are opened again. */
  introduce(hello: Hello): void
  /** Replaces the peers to admit and to stay connected to. Connections to others are closed. */
  setPeers(peers: readonly Peer[]): void
  /** Returns false if the message was dropped at once, because the peer is not connected or the outbox is full. True promises nothing. */
  send(to: MemberId, message: PeerMessage): boolean
  /**
   * Sends a request, over an open connection or a new one. Rejects with a `RefusalError` if the peer refuses and says why. Rejects with an
   * `UnansweredError` if the peer exists but does not answer, as members may treat a stranger. After any other error no
   * node with the key of the peer was found.
   */
  request(
    peer: MemberId,
    request: PeerRequest,
    options: { readonly signal: AbortSignal },
  ): Promise<PeerResponse>
  isConnected(peer: MemberId): boolean
  counters(): TransportCounters
  close(): Promise<void>
}

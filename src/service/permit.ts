// A permit is the proof that a call was authorized. Only the `Authorizer` issues permits.

import assert from 'node:assert/strict'
import type { StaleReadLimits, WaitOptions } from '../node/node-api.ts'
import { TrivetError } from '../protocol/errors.ts'
import type { KeyWrite } from '../store/model/commands.ts'
import { type AccessTarget, isBackupPrincipal, mayMint, permits } from '../store/model/grants.ts'
import type { HistoryPoint } from '../store/model/history.ts'
import type { Namespace } from '../store/model/namespaces.ts'
import { namespaceOf } from '../store/model/namespaces.ts'
import type { StoreStatus } from '../store/model/stores.ts'
import type { Principal, Token } from '../store/model/tokens.ts'
import { accessDeniedError } from './refusals.ts'

/** Says how recent the state that authorizes a call must be (safety rule 20). */
export type AuthorizationMode =
  /** A linearizable read: the call is authorized against a state that includes every acknowledged write. */
  | 'read'
  /**
   * A stale read: this node's possibly outdated state authorizes and serves the read. Before the node refuses
   * the read, it checks again after a read barrier.
   */
  | 'stale'
  /**
   * A write. This node checks the token against its possibly outdated state, only to refuse bad requests
   * early. The state machine makes the binding check when it applies the write. A permit of this mode cannot
   * be used for reads.
   */
  | 'write'
  /**
   * A request about this node itself, such as its metrics. It is authorized even if the cluster has no
   * leader, or this node has lost its state.
   */
  | 'local'

/** The parts of a request that authorization needs. */
export type Call = WaitOptions & {
  /** The hash of the caller's secret, from `Authorizer.hashOfSecret`. */
  readonly tokenHash: string
  /** Names the token instead of `tokenHash`. Only an application that embeds the node uses this field. */
  readonly tokenName?: string | undefined
  readonly mode: AuthorizationMode
  /**
   * For a call of mode `read`: how outdated this node's state may be. The bound applies only to the first
   * authorization. If the resulting permit is later confirmed with a read barrier, that barrier always asks
   * the leader.
   */
  readonly staleness?: StaleReadLimits | undefined
  /** Whether a node with a disputed state serves this `read`, because an operator needs it then (safety rule 9). */
  readonly isServedInDispute?: boolean | undefined
  /** The role that the token must have. Default: `any`. */
  readonly role?: Role | undefined
  /** The store, and the key or prefix, for which the token must have a grant. The store must exist. */
  readonly target?: AccessTarget | undefined
  /**
   * The key, if the call concerns a single key. The authorizer checks that the key is valid. On a client
   * thread, the read barrier also fetches this key's value, which saves a second message to the node's
   * thread.
   */
  readonly key?: Uint8Array | undefined
  /**
   * The call reads keys as they were at this revision or time. The current grants still authorize the call.
   */
  readonly at?: HistoryPoint | undefined
}

const checksByRole = {
  any: { has: () => true, refusal: '' },
  data: {
    has: (principal) => principal.type !== 'monitor' && !isBackupPrincipal(principal),
    refusal: 'may not open stores',
  },
  admin: { has: ({ type }) => type === 'admin', refusal: 'is not an admin token' },
  monitor: {
    has: ({ type }) => type === 'admin' || type === 'monitor',
    refusal: 'is neither an admin token nor a monitor token',
  },
  backup: {
    has: (principal) => principal.type === 'admin' || isBackupPrincipal(principal),
    refusal: 'is neither an admin token nor a backup token',
  },
  /**
   * This role only lets the token send a request to create (mint) a token. The state machine then checks that
   * the new token has no more permissions than the token that creates it.
   */
  minter: { has: mayMint, refusal: 'may not mint tokens' },
  app: { has: ({ type }) => type === 'app', refusal: 'is not an app token' },
} satisfies Record<string, { has: (principal: Principal) => boolean; refusal: string }>

export type Role = keyof typeof checksByRole

/** Throws `access-denied` unless the token has the role. */
export function requireRole({ name, principal }: Token, role: Role): void {
  const { has, refusal } = checksByRole[role]
  if (!has(principal)) throw new TrivetError('access-denied', `The token ${name} ${refusal}`)
}

type ValueLimits = Pick<Permit, 'maxValueBytes' | 'maxStoredValueBytes'>

/**
 * An authorized call. A permit has all fields of a `Call`, so it can be authorized again. It also has the
 * deadline and abort signal, so it can be passed as `WaitOptions`.
 */
export class Permit implements Call {
  readonly deadline: number
  readonly signal: AbortSignal | undefined
  readonly trace: string | undefined
  readonly tokenHash: string
  readonly tokenName: string | undefined
  readonly mode: AuthorizationMode
  readonly isServedInDispute: boolean | undefined
  readonly role: Role | undefined
  readonly target: AccessTarget | undefined
  readonly key: Uint8Array | undefined
  readonly at: HistoryPoint | undefined
  readonly token: Token
  /** The name of the target's store; empty if the call has no target. */
  readonly store: string
  /** The largest value that the store accepts, in bytes. */
  readonly maxValueBytes: number
  /**
   * The largest value that the store may contain, by which reads reserve memory. It exceeds `maxValueBytes` if
   * this node's setting is below the cluster's limit.
   */
  readonly maxStoredValueBytes: number
  readonly #storeStatus: StoreStatus | undefined

  constructor(call: Call, token: Token, status: StoreStatus | undefined, defaults: ValueLimits) {
    this.deadline = call.deadline
    this.signal = call.signal
    this.trace = call.trace
    this.tokenHash = token.hash
    this.tokenName = call.tokenName
    this.mode = call.mode
    this.isServedInDispute = call.isServedInDispute
    this.role = call.role
    this.target = call.target
    this.key = call.key
    this.at = call.at
    this.token = token
    this.store = call.target?.store ?? ''
    this.maxValueBytes = status?.maxValueBytes ?? defaults.maxValueBytes
    this.maxStoredValueBytes = status?.maxValueBytes ?? defaults.maxStoredValueBytes
    this.#storeStatus = status
  }

  /** A number that distinguishes the store from an earlier or later store of the same name. */
  get storeNumber(): number {
    assert(this.#storeStatus !== undefined, 'the permit names no store')
    return this.#storeStatus.number
  }

  get namespace(): Namespace {
    return namespaceOf(this.token.principal, this.store)
  }

  /** Returns a copy of this permit that reads keys as they were at a past revision or time. */
  readingAt(at: HistoryPoint): Permit {
    return new Permit({ ...this, at }, this.token, this.#storeStatus, this)
  }

  /**
   * Whether a value of this size exceeds a limit that the store has set itself. An admin may have just raised
   * that limit at another node, so the caller should check again after a read barrier.
   */
  exceedsLimitOfStore(valueBytes: number): boolean {
    return valueBytes > (this.#storeStatus?.maxValueBytes ?? Number.POSITIVE_INFINITY)
  }

  /** Whether this node's copy of the grants or of the store's limit refuses the write. That copy may be outdated. */
  seemsToRefuse(write: KeyWrite): boolean {
    return (
      !this.hasGrant('read-write', write.key) ||
      this.exceedsLimitOfStore('value' in write ? write.value.length : 0)
    )
  }

  /** Whether a grant covers this key or prefix of the permit's store. */
  hasGrant(access: AccessTarget['access'], within: Uint8Array | undefined): boolean {
    return permits(this.token.principal, { store: this.store, access, within })
  }

  /** Throws `access-denied` unless a grant covers this key or prefix of the permit's store. */
  requireGrant(access: AccessTarget['access'], within: Uint8Array | undefined): void {
    if (!this.hasGrant(access, within))
      throw accessDeniedError(this.token, { store: this.store, access, within })
  }
}

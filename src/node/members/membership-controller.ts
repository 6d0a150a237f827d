// Executes operators' membership changes on the leader, one request at a time. Between requests it lets
// `automatic-membership-changer.ts` make the changes that need no operator.

import type { Configuration, Member } from '../../raft/types.ts'
import { logEvents } from '../model/log-events.ts'
import type {
  ChangeAttempt,
  ChangeResponse,
  ConfigurationChangePlan,
  RequestedChange,
} from '../model/membership.ts'
import {
  AutomaticMembershipChanger,
  type MembershipChangeDependencies,
  planChange,
} from './automatic-membership-changer.ts'

export type ControllerDependencies = MembershipChangeDependencies & {
  /**
   * Makes a member refuse new requests and finish its pending ones. It always resolves, at the latest after a
   * short timeout.
   */
  readonly drain: (member: Member) => Promise<void>
}

/**
 * How long a request waits for the statuses of the members on which it depends, in milliseconds. A running
 * member sends several statuses in this time.
 */
const statusWaitMs = 2000

export class MembershipController {
  readonly #deps: ControllerDependencies
  readonly #automaticChanger: AutomaticMembershipChanger
  /** The operator's request that is in progress. */
  #currentRequest: RequestedChange | undefined
  readonly #waiters: (() => void)[] = []
  #isClosed = false

  constructor(deps: ControllerDependencies) {
    this.#deps = deps
    this.#automaticChanger = new AutomaticMembershipChanger(deps)
  }

  /**
   * Executes a request, if this node is the leader. `again` marks a retry, which succeeds if the change was
   * already made. Never rejects.
   */
  async change(requestedChange: RequestedChange, options: ChangeAttempt): Promise<ChangeResponse> {
    if (this.#currentRequest !== undefined)
      return changeInProgressResponse(`the request to ${describeChange(this.#currentRequest)} is in progress`)
    this.#currentRequest = requestedChange
    try {
      const plannedChange = await this.#planOnceStatusesArrive(requestedChange, options.deadline)
      if (plannedChange.type !== 'changed')
        return await this.#respondWithoutChange(requestedChange, plannedChange, options)
      const leavingMember = this.#leavingMember(requestedChange)
      if (leavingMember !== undefined && this.#isLeader) {
        await this.#deps.drain(leavingMember)
        // Wait for the statuses again, because another member may have begun to reconnect during the drain.
        await this.#planOnceStatusesArrive(requestedChange, options.deadline)
      }
      return await this.#propose(requestedChange, options)
    } finally {
      this.#currentRequest = undefined
    }
  }

  /**
   * Whether `tick` has urgent work: an operator's request, a member's restart to record, or a learner's
   * progress to measure.
   */
  get needsEveryTick(): boolean {
    return this.#waiters.length > 0 || this.#automaticChanger.needsEveryTick
  }

  /** See `Members.tick`. */
  tick(): void {
    this.#wakeAll()
    if (this.#isLeader) this.#automaticChanger.tick({ mayChangeMembers: this.#currentRequest === undefined })
    else this.#automaticChanger.reset()
  }

  /**
   * Records in the configuration that members have restarted, if this node is the leader. Call it after each
   * status message.
   */
  recordMemberRestarts(): void {
    if (this.#isLeader) this.#automaticChanger.recordMemberRestarts()
  }

  /** Stops the controller. All pending requests get their response. */
  close(): void {
    this.#isClosed = true
    this.#wakeAll()
  }

  #wakeAll(): void {
    for (const wake of this.#waiters.splice(0)) wake()
  }

  get #isLeader(): boolean {
    return !this.#isClosed && this.#deps.replica.raft.role === 'leader'
  }

  get #configuration(): Configuration {
    return this.#deps.replica.raft.log.configuration.configuration
  }

  /** Resolves at the next tick. */
  #nextTick(): Promise<void> {
    return this.#isClosed ? Promise.resolve() : new Promise((resolve) => this.#waiters.push(resolve))
  }

  async #propose(requestedChange: RequestedChange, options: ChangeAttempt): Promise<ChangeResponse> {
    for (;;) {
      if (!this.#isLeader) return notLeaderResponse
      const plannedChange = planChange(this.#deps, requestedChange)
      if (plannedChange.type !== 'changed')
        return this.#respondWithoutChange(requestedChange, plannedChange, options)
      const changeResult = this.#deps.replica.changeConfiguration(plannedChange.configuration)
      if (changeResult.type === 'appended') {
        this.#deps.logInfo(`changing the members: ${describeChange(requestedChange)}`, {
          event: logEvents.membersChanging,
          index: changeResult.index,
        })
        return this.#awaitCommit(changeResult, options.deadline)
      }
      if (changeResult.reason === 'not-leader') return notLeaderResponse
      // Raft allows only one uncommitted membership change. Wait instead of refusing, because the obstacle is
      // usually an automatic change or a new leader's first entry, which commit within milliseconds.
      if (this.#deps.clock.monotonic() >= options.deadline)
        return changeInProgressResponse('another change is not committed yet')
      await this.#nextTick()
    }
  }

  async #awaitCommit(
    { index, term }: { readonly index: number; readonly term: number },
    deadline: number,
  ): Promise<ChangeResponse> {
    const { raft } = this.#deps.replica
    for (;;) {
      const { log } = raft
      // Check that the committed entry at this index is this leader's change, and not another leader's entry.
      // The entry's term shows that. If the entry is already compacted, check instead that the term has not
      // changed since the proposal.
      if (log.commitIndex >= index && (log.term(index) ?? raft.term) === term)
        return { type: 'changed', index }
      if (!this.#isLeader || raft.term !== term) {
        return unknownOutcome('This node has stopped leading while the change was not committed')
      }
      if (this.#deps.clock.monotonic() >= deadline)
        return unknownOutcome('The change is in the log but not committed yet')
      await this.#nextTick()
    }
  }

  /**
   * Computes the new configuration. If a member's missing status would cause a refusal, this waits briefly
   * for the status, because the member may have only just become ready.
   */
  async #planOnceStatusesArrive(
    requestedChange: RequestedChange,
    deadline: number,
  ): Promise<ConfigurationChangePlan> {
    const waitUntil = Math.min(deadline, this.#deps.clock.monotonic() + statusWaitMs)
    for (;;) {
      const plannedChange = planChange(this.#deps, requestedChange)
      const awaitsStatus = plannedChange.type === 'refused' && plannedChange.unhealthyVoters !== undefined
      if (!awaitsStatus || !this.#isLeader || this.#deps.clock.monotonic() >= waitUntil) return plannedChange
      await this.#nextTick()
    }
  }

  /** Returns the member that a request removes, if any. */
  #leavingMember(requestedChange: RequestedChange): Member | undefined {
    if (requestedChange.type === 'add' || requestedChange.type === 'promoteReplica') return undefined
    const id = requestedChange.type === 'remove' ? requestedChange.id : requestedChange.replaces
    return this.#configuration.members.find((member) => member.id === id)
  }

  async #respondWithoutChange(
    requestedChange: RequestedChange,
    plannedChange: Exclude<ConfigurationChangePlan, { type: 'changed' }>,
    { again, deadline }: ChangeAttempt,
  ): Promise<ChangeResponse> {
    const { log, term } = this.#deps.replica.raft
    const { index } = log.configuration
    // The newest configuration already contains the requested change. Report success only when that
    // configuration is committed, because it could still be rolled back.
    if (plannedChange.type === 'unchanged' || (again && isInEffect(this.#configuration, requestedChange)))
      return this.#awaitCommit({ index, term: log.term(index) ?? term }, deadline)
    const { code, detail, field } = plannedChange
    return { type: 'notChanged', code, detail, ...(field && { field }) }
  }
}

/** Whether the configuration already has the change that the request asks for. */
function isInEffect({ members }: Configuration, requestedChange: RequestedChange): boolean {
  switch (requestedChange.type) {
    case 'add':
    case 'replace':
      return members.some(
        ({ peer, id }) => peer === requestedChange.newMember.peer && id === requestedChange.newMember.id,
      )
    case 'promoteReplica':
      return members.some((member) => member.id === requestedChange.id && !member.readOnly)
    case 'remove':
      return !members.some((member) => member.id === requestedChange.id)
    default:
      return requestedChange satisfies never
  }
}

function describeChange(requestedChange: RequestedChange): string {
  switch (requestedChange.type) {
    case 'add':
      return `add ${requestedChange.newMember.id}${requestedChange.newMember.readOnly ? ' as a read replica' : ''}`
    case 'promoteReplica':
      return `promote the read replica ${requestedChange.id}`
    case 'remove':
      return `remove ${requestedChange.id}`
    case 'replace':
      return `replace ${requestedChange.replaces} by ${requestedChange.newMember.id}`
    default:
      return requestedChange satisfies never
  }
}

const notLeaderResponse: ChangeResponse = {
  type: 'notChanged',
  code: 'no-leader',
  detail: 'The contacted node is not the leader',
}

function changeInProgressResponse(why: string): ChangeResponse {
  return { type: 'notChanged', code: 'change-in-progress', detail: `Members change one at a time: ${why}` }
}

function unknownOutcome(why: string): ChangeResponse {
  return { type: 'notChanged', code: 'outcome-unknown', detail: `${why}: it may still take effect` }
}

// A background task of the leader that raises the cluster's limit on a value, once every member has a higher
// `limits.valueBytes`. One edited file must not decide, because the limit never falls again, and every member
// needs the memory for such values.

import type { Member } from '../../raft/types.ts'
import { supports } from '../../store/model/features.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { NodeContext } from '../context.ts'
import { LeaderTask, type LeaderTaskOptions } from './leader-task.ts'

type ValueLimitOptions = LeaderTaskOptions &
  Pick<NodeContext, 'self' | 'status'> & {
    readonly replica: { readonly machine: Pick<StateMachine, 'commandVersion' | 'maxValueBytes'> | undefined }
    readonly settings: { readonly valueBytes: number }
    readonly members: { readonly newestKnownMembers: readonly Pick<Member, 'peer'>[] }
  }

export class ValueLimitRaiser extends LeaderTask<ValueLimitOptions> {
  protected failureMessage(): string {
    return 'could not raise the limit on values'
  }

  protected async runRound(): Promise<void> {
    const { replica, settings, members, self, status, logger } = this.options
    const { machine } = replica
    if (!this.isLeader || machine === undefined || !supports(machine.commandVersion, 'raisedValueLimit'))
      return
    // Learners and read replicas count too, because they store every value. A silent member blocks the raise.
    const valueBytes = Math.min(
      settings.valueBytes,
      ...members.newestKnownMembers.flatMap(({ peer }) =>
        peer === self ? [] : (status(peer)?.valueBytes ?? 0),
      ),
    )
    if (valueBytes <= machine.maxValueBytes) return
    await this.propose({ type: 'raiseValueLimit', valueBytes })
    logger.info(`the cluster's limit on values is now ${valueBytes} bytes`)
  }
}

// The messages and advice for problems that stop a node, because continuing could harm the cluster's data.

import { joinNames } from '../../protocol/diagnosis.ts'
import type { HostEnvironment } from '../config/settings.ts'
import type { NodeFacts } from './facts.ts'
import { ifLaterDataIsLost, type SafeFinding } from './safe-finding.ts'
import {
  checkStep,
  emptyAndRestartSteps,
  emptyDirectoryStep,
  mountStep,
  startSteps,
  stopTwinStep,
} from './steps.ts'

/** Describes the problem that another process is running with this node's private key. */
export function duplicateProcessFinding(id: string): SafeFinding {
  return {
    problem: 'twin',
    members: [id],
    summary: `Another process keeps taking part with the key of ${id}, so this process stops.`,
    steps: [stopTwinStep(id)],
  }
}

/**
 * Describes the problem that this node's data still differs from the majority's data, although the node has
 * replayed its whole log.
 */
export function divergedAfterReplayFinding(host: HostEnvironment, own: NodeFacts): SafeFinding {
  const { id } = own
  const keepDataAdvice =
    `If the voters were put back from older copies, ${id} has later writes that they lack. To keep those instead, stop all nodes, ` +
    `and run trivet recover on ${id}.`
  return {
    problem: 'states-differ',
    members: [id],
    summary: `The state of ${id} differs from that of a majority, also after a replay of its log, so this process stops.`,
    steps: [
      checkStep(
        [id],
        `Find out whether voters were put back from older copies. If not, test the memory of ${id} and of the voters.`,
      ),
    ],
    ifLost: {
      members: [id],
      condition: `you give up the data of either ${id} or the majority`,
      dataAtRisk: `Emptying ${id} loses the writes that only its log has. Until then it serves its own data for a moment after each start.`,
      steps: [checkStep([id], keepDataAdvice), ...emptyAndRestartSteps(host, own)],
    },
  }
}

type RestoredCopy = { readonly host: HostEnvironment; readonly own: NodeFacts }

const omitRestoredFlagAdvice = 'Leave out --restored, TRIVET_RESTORED and restoredVolumes.'

/**
 * Explains why the only voter of a cluster cannot start from a copy of its data with `--restored`.
 * `hasUnknownNodes` is true if the configuration file lists nodes that are not members in that copy.
 * `replicas` are the read replicas that the copy lists.
 */
export function cannotRestoreSoleVoterFinding(
  { host, own }: RestoredCopy,
  { hasUnknownNodes, replicas }: { readonly hasUnknownNodes: boolean; readonly replicas: readonly string[] },
): SafeFinding {
  const { id, data } = own
  const commonFields = { problem: 'restore-refused', members: [id] } as const
  const summary = `The copy in ${data} has this node as the only voter, so nobody could admit it after --restored.`
  if (hasUnknownNodes) {
    return {
      ...commonFields,
      summary: `${summary} It does not know all nodes of cluster.yml, which may have later data.`,
      steps: [mountStep([id]), checkStep([id], 'Run trivet status at the other nodes of cluster.yml.')],
      ifLost: {
        members: [id],
        condition: 'those nodes are members, and have their data',
        dataAtRisk:
          'If those nodes are empty or were never added, this copy has the only data, and emptying it loses that data. Then start it without --restored instead.',
        steps: [emptyDirectoryStep(host, own), ...startSteps(host, [own], omitRestoredFlagAdvice)],
      },
    }
  }
  const replicaAdvice = `A read replica has later data than the copy. If ${joinNames(replicas)} still has its data, stop it, run trivet recover there, and follow that command instead.`
  return {
    ...commonFields,
    summary,
    steps: [
      mountStep([id]),
      checkStep(
        [id],
        'If members were added since the copy was taken, name them in cluster.yml, and try again.',
      ),
    ],
    ifLost: {
      ...ifLaterDataIsLost([id]),
      dataAtRisk: 'A start from the copy loses the writes since it was taken.',
      steps: [
        ...(replicas.length === 0 ? [] : [checkStep(replicas, replicaAdvice)]),
        ...startSteps(host, [own], omitRestoredFlagAdvice),
      ],
    },
  }
}

export function cannotRestoreOneOfTwoVotersFinding({ host, own }: RestoredCopy, other: string): SafeFinding {
  return {
    problem: 'restore-refused',
    members: [own.id],
    summary: `The copy in ${own.data} has only two voters, so --restored would stop the cluster: ${other} cannot admit it alone.`,
    steps: [
      mountStep([own.id]),
      checkStep(
        [own.id],
        'If voters were added since the copy was taken, name them in cluster.yml, and try again.',
      ),
    ],
    ifLost: {
      ...ifLaterDataIsLost([own.id]),
      dataAtRisk: `A start without the flag can lose acknowledged writes if voters were added since the copy was taken, or if ${other} runs on a copy too. Otherwise it loses nothing.`,
      steps: startSteps(host, [own], omitRestoredFlagAdvice),
    },
  }
}

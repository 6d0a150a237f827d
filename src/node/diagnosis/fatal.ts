// The messages and advice for problems that stop a node, because continuing could harm the cluster's data.

import { type Finding, joinNames } from '../../protocol/diagnosis.ts'
import type { HostEnvironment } from '../config/settings.ts'
import type { NodeFacts } from './facts.ts'
import { checkStep, emptyAndRestartSteps, emptyDirectoryStep, startSteps } from './steps.ts'

/** Describes the problem that another process is running with this node's private key. */
export function duplicateProcessFinding(id: string): Finding {
  return {
    problem: 'twin',
    members: [id],
    summary: `Another process keeps taking part with the key of ${id}, so this process stops.`,
    steps: [
      {
        action: 'stop-twin',
        members: [id],
        text: `Find all processes that run as ${id}, also on cloned machines. Keep only the one at the address in cluster.yml, and start it if it has stopped.`,
      },
    ],
  }
}

/**
 * Describes the problem that this node's data still differs from the majority's data, although the node has
 * replayed its whole log.
 */
export function divergedAfterReplayFinding(host: HostEnvironment, own: NodeFacts): Finding {
  const { id } = own
  const likelyCauses =
    `If the voters were put back from older copies, ${id} has later writes that they lack. To keep those instead, stop all nodes, ` +
    `and run trivet recover on ${id}. If no voter was put back, test the memory of ${id} and of the voters.`
  return {
    problem: 'states-differ',
    members: [id],
    summary: `The state of ${id} differs from that of a majority, also after a replay of its log, so this process stops.`,
    dataAtRisk: `Emptying ${id} loses the writes that only its log has. Until then it serves its own data for a moment after each start.`,
    steps: [checkStep([id], likelyCauses), ...emptyAndRestartSteps(host, own)],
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
): Finding {
  const { id, data } = own
  const commonFields = { problem: 'restore-refused', members: [id] } as const
  const summary = `The copy in ${data} has this node as the only voter, so nobody could admit it after --restored.`
  if (hasUnknownNodes) {
    return {
      ...commonFields,
      summary: `${summary} It does not know all nodes of cluster.yml, which have later data.`,
      dataAtRisk:
        'If those nodes were never added, this copy has the only data. Then start it without --restored instead.',
      steps: [emptyDirectoryStep(host, own), ...startSteps(host, [own], omitRestoredFlagAdvice)],
    }
  }
  const replicaAdvice = `A read replica has later data than the copy. If ${joinNames(replicas)} still has its data, stop it, run trivet recover there, and follow that command instead.`
  return {
    ...commonFields,
    summary,
    dataAtRisk: 'A start from the copy loses the writes since it was taken.',
    steps: [
      checkStep(
        [id],
        'If members were added since the copy was taken, name them in cluster.yml, and try again.',
      ),
      ...(replicas.length === 0 ? [] : [checkStep(replicas, replicaAdvice)]),
      ...startSteps(host, [own], omitRestoredFlagAdvice),
    ],
  }
}

export function cannotRestoreOneOfTwoVotersFinding({ host, own }: RestoredCopy, other: string): Finding {
  return {
    problem: 'restore-refused',
    members: [own.id],
    summary: `The copy in ${own.data} has only two voters, so --restored would stop the cluster: ${other} cannot admit it alone.`,
    dataAtRisk: `A start without the flag can lose acknowledged writes if voters were added since the copy was taken, or if ${other} runs on a copy too. Otherwise it loses nothing.`,
    steps: [
      checkStep(
        [own.id],
        'If voters were added since the copy was taken, name them in cluster.yml, and try again.',
      ),
      ...startSteps(host, [own], omitRestoredFlagAdvice),
    ],
  }
}

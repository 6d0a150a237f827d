// Tells an isolated node from a lost quorum for `trivet status`. The node itself cannot know the difference, and
// its finding offers a recovery in both cases.

import { alarmFields } from '../../protocol/alarms.ts'
import type { ClusterDescription, MemberDescription } from '../../protocol/cluster.ts'
import { joinNames, type ProblemCode, type ReceivedFinding } from '../../protocol/diagnosis.ts'
import { shellWord } from '../../protocol/shell-word.ts'
import { probeReadiness } from '../readiness-probe.ts'

const probeTimeoutMs = 3000

/** The problems for which a node without a leader offers `trivet recover --force`. */
const quorumProblems: ReadonlySet<string> = new Set<ProblemCode>(['no-quorum', 'quorum-lost'])

export type Isolation = {
  /** The view to show, in which the ready members are not down, and no finding offers a recovery. */
  readonly view: ClusterDescription
  readonly summary: string
}

/** Resolves with undefined unless the view reports a missing quorum while another member is ready. */
export async function detectIsolation(view: ClusterDescription): Promise<Isolation | undefined> {
  const { members, findings = [] } = view
  const ownId = members.find(({ self }) => self)?.id
  if (ownId === undefined || !findings.some(({ problem }) => quorumProblems.has(problem))) return undefined
  const readyMembers = await readyOf(members.filter(({ self }) => !self))
  if (readyMembers.length === 0) return undefined
  const isolation = isolationFinding(ownId, readyMembers)
  return {
    summary: isolation.summary,
    view: {
      ...view,
      members: members.map((member) =>
        readyMembers.includes(member)
          ? { ...member, ...alarmFields([{ problem: 'other', text: `ready, not reached by ${ownId}` }]) }
          : member,
      ),
      findings: findings.map((finding) => (quorumProblems.has(finding.problem) ? isolation : finding)),
    },
  }
}

/**
 * Sends no token, because the user did not give these addresses. Verifies no certificate, because a serving
 * member would otherwise seem lost if this machine does not trust it.
 */
async function readyOf(members: readonly MemberDescription[]): Promise<readonly MemberDescription[]> {
  const answers = await Promise.all(
    members.map(({ http }) =>
      probeReadiness(http, { timeoutMs: probeTimeoutMs, verifiesCertificate: false }),
    ),
  )
  return members.filter((_, index) => answers[index]?.isReady)
}

function isolationFinding(id: string, readyMembers: readonly MemberDescription[]): ReceivedFinding {
  const ids = readyMembers.map((member) => member.id)
  const names = joinNames(ids)
  return {
    problem: 'no-quorum',
    members: [id],
    summary: `${id} reaches no quorum, but ${names} ${ids.length === 1 ? 'serves' : 'serve'} clients.`,
    steps: [
      {
        action: 'check',
        members: [id],
        text: `Check the network from ${id} to ${names}, and read the log of ${id}.`,
      },
      ...readyMembers.slice(0, 1).map((member) => ({
        action: 'check',
        members: [member.id],
        text: `Ask ${member.id} for the status of the cluster.`,
        command: `trivet status --endpoint ${shellWord(member.http)}`,
      })),
    ],
  }
}

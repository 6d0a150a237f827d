// The findings that say what is wrong with a node or its cluster, and which steps repair it.
// `src/node/diagnosis` creates them.

import * as Type from './json-schema.ts'

export type ProblemCode =
  /**
   * This node has bootstrapped a new cluster, while a member of an earlier cluster still counts it as a
   * member.
   */
  | 'second-cluster'
  /** Two processes run with the key of one member. */
  | 'twin'
  /** The cluster was recovered from another member, and this node still has the data of the old cluster. */
  | 'left-behind'
  /** The voters run on older copies of their data, and another member has later writes. */
  | 'older-copy'
  /**
   * Too few voters run on their data to form a quorum, even counting the voters that are down. Unless that
   * data comes back, only `trivet recover` or a restore helps.
   */
  | 'quorum-lost'
  /** Too few voters are running. */
  | 'no-quorum'
  /** Enough voters are running, but this node knows no leader. */
  | 'no-leader'
  /** A node of the configuration file runs, and this node's data does not list it as a member. */
  | 'unknown-members'
  /** A cluster exists, and this node is not one of its members. */
  | 'not-a-member'
  | 'removed'
  /**
   * The node refuses to start with `--restored`, because no other member could bring the restored copy up to
   * date and let it vote.
   */
  | 'restore-refused'
  /** The members run incompatible versions. */
  | 'wrong-version'
  /** This node waits for others to bootstrap the cluster. */
  | 'bootstrapping'
  /** The bootstrap of the cluster cannot finish. */
  | 'bootstrap-failed'
  /** A member's log is new or restored from a copy, so the member does not vote yet. */
  | 'not-admitted'
  | 'member-down'
  /** The files of a running member were deleted or moved. */
  | 'data-gone'
  | 'states-differ'
  | 'disk-full'
  | 'disk-slow'
  | 'links-slow'
  | 'clock-wrong'
  /** A member is verifying or replacing its state. */
  | 'repairing'
  /** A member has raised an alarm that has no code of its own. */
  | 'alarm'
  | 'catching-up'
  /** A token works as before, although its line in the configuration file was removed or changed. */
  | 'tokens-differ'

type StepAction =
  /** Do nothing, and check again later. */
  | 'wait'
  /**
   * Start each member on its unchanged data directory. If the member is already running, repair its network.
   */
  | 'start'
  | 'stop'
  /** Check that each member runs on its volume and its data directory. If not, restart the member on them. */
  | 'mount'
  /** Stop all but one of the processes that have the member's key. */
  | 'stop-twin'
  /** Delete the data of the stopped member, except for its key. */
  | 'empty'
  /** Run `trivet recover --force` on the stopped member. */
  | 'recover'
  /** Run `trivet member add`. */
  | 'add'
  /** Run `trivet member replace`. */
  | 'replace'
  /** Bootstrap a new cluster, and restore a backup into it. */
  | 'restore'
  /** Install the version that the other members run. */
  | 'upgrade'
  /** A person must inspect the thing that the step's text names, such as a disk, a clock or the network. */
  | 'check'

// The schemas accept any problem code and action, so that today's client can read the findings of a later
// release.
const Step = Type.Object(
  {
    action: Type.String(),
    /** The ids of the members that the step concerns. */
    members: Type.Array(Type.String()),
    /** For `add`: the member is a read replica. */
    readOnly: Type.Optional(Type.Boolean()),
    /** For `add` and `replace`: the member begins with an empty data directory and a new key. */
    newKey: Type.Optional(Type.Boolean()),
    /** For `start`: pass `--restored`. */
    restored: Type.Optional(Type.Boolean()),
    /** For `recover`: pass `--salvage`. */
    salvage: Type.Optional(Type.Boolean()),
    /** For `recover`: pass `--settle-dispute`. */
    settleDispute: Type.Optional(Type.Boolean()),
    text: Type.String(),
    /** The command to run, as a line for a POSIX shell. */
    command: Type.Optional(Type.String()),
  },
  { title: 'DiagnosisStep' },
)

export type Step = Type.Replaced<Type.Static<typeof Step>, { action: StepAction }>

const planFields = {
  /** Says which acknowledged writes can be lost. Absent if no write can be lost. */
  dataAtRisk: Type.Optional(Type.String()),
  /** Follow all steps in order, even if the finding disappears midway, as it does when its node stops. */
  steps: Type.Array(Step),
}

export const Finding = Type.Object(
  {
    problem: Type.String(),
    /** The ids of the members that have the problem. */
    members: Type.Array(Type.String()),
    summary: Type.String(),
    ...planFields,
    /**
     * The steps that can lose data or a vote. Follow them only if `steps` have not helped, and `condition` holds.
     * Without a condition, the data of all these `members` must be lost for good or given up. Only the operator can know that.
     */
    ifLost: Type.Optional(
      Type.Object(
        {
          members: Type.Array(Type.String()),
          /** Completes "Only if", where the condition is not simply that the members are lost for good. */
          condition: Type.Optional(Type.String()),
          ...planFields,
        },
        { title: 'DiagnosisIfLost' },
      ),
    ),
  },
  { title: 'Finding', description: 'What is wrong, whether data is at risk, and what to do' },
)

/** A finding as a client gets it, which may have codes of a later release. */
export type ReceivedFinding = Type.Static<typeof Finding>

export type Finding = Type.Replaced<ReceivedFinding, { problem: ProblemCode; action: StepAction }>

const Count = Type.Integer({ minimum: 0 })

export const MemberReport = Type.Object(
  {
    clusterId: Type.Optional(Type.String()),
    /** False while the member's log is new or restored from a copy, so that its vote does not count. */
    admitted: Type.Boolean(),
    /** The last log entry in the member's data. Absent if unknown. */
    last: Type.Optional(Type.Object({ index: Count, term: Count }, { title: 'LogPosition' })),
    /** The index of the last entry in the member's data that it knows to be committed. */
    committed: Count,
    /** False while the member's state is corrupt or missing. */
    hasState: Type.Boolean(),
    /** True if the member has committed entries that its leader lacks. */
    ahead: Type.Optional(Type.Boolean()),
    /**
     * Set if this member is the only voter and runs on an older copy of its data: the id of a member that has
     * later writes.
     */
    witness: Type.Optional(Type.String()),
    /** Set if the member's state differs from another without a majority: the ids of all those members. */
    dispute: Type.Optional(Type.Array(Type.String())),
    leader: Type.Optional(Type.String()),
    /** The path of the member's data directory. */
    data: Type.Optional(Type.String()),
  },
  { title: 'MemberReport', description: "A node's log and state, from which a recovery chooses" },
)

export type MemberReport = Type.Static<typeof MemberReport>

/** How far a node is with work that grows with its data. */
const Progress = Type.Object({
  /** `opening`, `verifying` or `snapshot`. Later releases may have other steps. */
  step: Type.String(),
  /** The bytes read since the start, or the received and then verified bytes of the snapshot. */
  bytes: Count,
})

export type Progress = Type.Static<typeof Progress>

/** The fields that a failed `/readyz` adds to its problem document. */
export const NotReadyDetails = Type.Object({
  findings: Type.Optional(Type.Array(Finding)),
  member: Type.Optional(MemberReport),
  progress: Type.Optional(Progress),
})

export type NotReadyDetails = Type.Static<typeof NotReadyDetails>

/** An error that stops a node, with the finding that explains the cause. */
export class FindingError extends Error {
  override readonly name = 'FindingError'
  readonly finding: Finding

  constructor(finding: Finding) {
    super(findingLine(finding))
    this.finding = finding
  }
}

/** Formats a finding for a terminal, with each command on its own line. */
export function findingText({ summary, dataAtRisk, steps, ifLost }: ReceivedFinding): string {
  const mainPlanLines = planLines(dataAtRisk, steps)
  if (ifLost === undefined) return [summary, ...mainPlanLines].join('\n')
  // The safe steps get their own heading and paragraph, because readers would otherwise jump to the longer
  // list after them.
  return [
    summary,
    '  Do this first:',
    ...mainPlanLines.map((line) => `  ${line}`),
    '',
    `  ${ifLostText(ifLost)}`,
    ...planLines(ifLost.dataAtRisk, ifLost.steps).map((line) => `  ${line}`),
  ].join('\n')
}

/** Formats a finding as one line, for logs and errors. */
export function findingLine(finding: Finding): string {
  return findingText(finding)
    .replace(/\n +\$ (.*)/g, ' `$1`')
    .replace(/\n+ +/g, ' ')
}

/** Introduces the steps of `Finding.ifLost`. */
export function ifLostText({ members, condition }: NonNullable<ReceivedFinding['ifLost']>): string {
  if (condition !== undefined) return `Only if ${condition}:`
  return `Only if ${joinNames(members)} ${members.length === 1 ? 'is' : 'are'} lost for good:`
}

/** Joins names as in "n1, n2 and n3". */
export function joinNames(names: readonly string[]): string {
  return names.length < 2 ? names.join('') : `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`
}

function planLines(dataAtRisk: string | undefined, steps: ReceivedFinding['steps']): string[] {
  return [...(dataAtRisk === undefined ? [] : [`  Data at risk: ${dataAtRisk}`]), ...stepLines(steps)]
}

/** Formats steps for a terminal, and numbers them if there are several. */
export function stepLines(steps: ReceivedFinding['steps']): string[] {
  const lines: string[] = []
  for (const [index, { text, command }] of steps.entries()) {
    lines.push(steps.length === 1 ? `  ${text}` : `  ${index + 1}. ${text}`)
    if (command !== undefined) lines.push(`     $ ${command}`)
  }
  return lines
}

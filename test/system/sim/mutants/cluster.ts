// Planted bugs in membership changes, the bootstrap and the audit log.

import { type Mutant, mutantOf, withFaults } from './mutant.ts'

export const cluster: readonly Mutant[] = [
  // ── members ────────────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'changes its members twice at once',
    'raft/leadership.ts',
    'return this.#hasCommittedInTerm && this.#log.configuration.index <= this.#log.commitIndex',
    'return this.#hasCommittedInTerm',
    withFaults(['changes in a hurry'], { spares: 2 }),
  ),
  mutantOf(
    'changes its members before it has committed in its term',
    'raft/leadership.ts',
    'return this.#hasCommittedInTerm && this.#log.configuration.index <= this.#log.commitIndex',
    'return this.#log.configuration.index <= this.#log.commitIndex',
    withFaults(['changes in a hurry', 'transfer', 'crash'], { spares: 2 }),
  ),
  mutantOf(
    'keeps a configuration whose entry was replaced',
    'raft/log.ts',
    'this.#configurations = this.#configurations.filter((at) => at.index < index)',
    '',
    withFaults(['add member', 'remove member', 'depose', 'heal links'], {
      nodes: 5,
      spares: 2,
      betweenFaultsMs: 60,
    }),
  ),
  // ── read replicas ──────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'promotes a read replica that has caught up',
    'node/members/automatic-membership-changer.ts',
    'voter || readOnly || ',
    'voter || ',
    withFaults(['add read replica'], { spares: 1, clients: 1, thinkTimeMs: 150 }),
  ),
  mutantOf(
    'forgets that a member is a read replica when it loses its log',
    'node/model/membership.ts',
    '    ...currentMember,\n',
    '    peer: currentMember.peer,\n    id: currentMember.id,\n    since: currentMember.since,\n',
    withFaults(['add read replica', 'bit flip in log'], { spares: 2, clients: 1, thinkTimeMs: 150 }),
  ),
  // ── bootstrap ──────────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'takes members that are silent for absent ones',
    'node/members/bootstrap-protocol.ts',
    "error instanceof UnansweredError ? 'unanswered' : 'absent'",
    "'absent'",
  ),
  mutantOf(
    'records a retry in the audit log again',
    'store/apply/audit.ts',
    ' || outcome.replayed === true',
    '',
    withFaults(['audited actions'], { clients: 1, faultPhaseMs: 1500 }),
  ),
  {
    name: 'founds a cluster on disks that were emptied',
    edits: [
      {
        file: 'node/members/bootstrap-protocol.ts',
        find: 'return response.clusterId === undefined\n',
        replace: "return response.clusterId === undefined || options.bootstrapState().type === 'empty'\n",
      },
      {
        file: 'node/members/bootstrap-protocol.ts',
        find: "if (peerResult.type === 'knows' && peerResult.clusterId !== clusterId) {",
        replace:
          "if (peerResult.type === 'knows' && peerResult.clusterId !== clusterId) continue\n    if (peerResult.type === 'refuses') {",
      },
      {
        file: 'node/members/bootstrap-protocol.ts',
        find: "if (missingIds.length > 0) return { type: 'absent', nodes: missingIds }\n  return bootstrapWith(",
        replace:
          "if (missingIds.length > 1) return { type: 'absent', nodes: missingIds }\n  return bootstrapWith(",
      },
    ],
    focus: withFaults([], { faultPhaseMs: 1000, wipesMostDisks: true }),
  },
]

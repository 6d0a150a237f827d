// Planted bugs that leave a cluster stuck, or give its operator bad advice.

import type { Shape } from '../faults/incidents.ts'
import type { Focus } from '../plan.ts'
import { type Mutant, mutantOf, withFaults } from './mutant.ts'

/** The plan for a run that has no faults before its incident. */
function inIncident(incident: string, shape: Shape): Focus {
  const quiet = {
    clients: 1,
    retryingClients: { session: 0, key: 0 },
    faultsDuringBootstrap: false,
    faultPhaseMs: 100,
  }
  return withFaults([], { ...quiet, nodes: shape.voters, incident, shape })
}

const soleVoterGoesBack = inIncident('all voters put back without the flag', { voters: 1, replicas: 1 })
const machinesAreLost = inIncident('machines lost for good', { voters: 3, replicas: 2 })

const forAllVoters = (action: string) => `{ action: '${action}', members: ['n1', 'n2', 'n3'], text: '' }`

export const advice: readonly Mutant[] = [
  {
    name: 'tells a sole voter that has lost its vote to start again',
    edits: [
      {
        file: 'node/storage/recovery.ts',
        find: "admitted: log.type === 'intact' && rebuildingMarker === undefined,",
        replace: "admitted: log.type === 'intact',",
      },
      {
        file: 'node/diagnosis/recovery-steps.ts',
        find: 'if (membersAheadOfLeader.length === 0) return members',
        replace: 'return members',
      },
    ],
    focus: soleVoterGoesBack,
  },
  mutantOf(
    'crashes when it is ahead of its only voter',
    'raft/raft.ts',
    "message.type === 'append' && this.#contradictsCommitted(message)",
    'false',
    soleVoterGoesBack,
  ),
  {
    name: 'knows only the members of its copy',
    edits: [
      {
        file: 'node/members/members.ts',
        find: 'return isRebuilding && !this.#allowedMembers.some(({ peer }) => peer === leader)',
        replace: 'return false',
      },
      {
        file: 'node/diagnosis/recovery-decision.ts',
        find: 'id !== own.id && predicate(response, id)',
        replace: 'id !== own.id && isMember(id) && predicate(response, id)',
      },
    ],
    focus: inIncident('a copy older than all members', { voters: 3, replicas: 0 }),
  },
  mutantOf(
    'advises a recovery from the member with the least data',
    'node/diagnosis/recovery-steps.ts',
    'const intactMembers = members.filter(',
    'const intactMembers = members.toSorted((one, other) => lastIndexOf(one) - lastIndexOf(other)).slice(0, 1).filter(',
    machinesAreLost,
  ),
  mutantOf(
    'advises a recovery without a warning',
    'node/diagnosis/recovery-steps.ts',
    'dataAtRisk: describeDataLoss(source, members, needsSalvage) + disputeRisk,',
    '',
    machinesAreLost,
  ),
  mutantOf(
    'advises a recovery with a text that names no loss',
    'node/diagnosis/recovery-steps.ts',
    'dataAtRisk: describeDataLoss(source, members, needsSalvage) + disputeRisk,',
    "dataAtRisk: 'Take a backup afterwards.',",
    machinesAreLost,
  ),
  mutantOf(
    'promises every acknowledged write after any recovery',
    'node/diagnosis/recovery-steps.ts',
    'if (intactVoters.length > voterCount - majority(voterCount)) {',
    'if (true) {',
    machinesAreLost,
  ),
  {
    name: 'empties all voters because one has a clone',
    edits: ['diagnose', 'fatal'].map((name) => ({
      file: `node/diagnosis/${name}.ts`,
      find: 'steps: [stopTwinStep(id)],',
      replace: `steps: [${forAllVoters('stop')}, stopTwinStep(id), ${forAllVoters('empty')}, ${forAllVoters('start')}],`,
    })),
    focus: inIncident('a twin on a copy', { voters: 3, replicas: 0 }),
  },
  mutantOf(
    'harms by a recovery where mounting a volume would do',
    'node/diagnosis/no-leader.ts',
    'steps: [mountStep(ids)],',
    '...recovery,',
    inIncident('volumes not mounted', { voters: 3, replicas: 0 }),
  ),
  mutantOf(
    'harms a current voter by calling its data an old copy',
    'node/diagnosis/no-leader.ts',
    'steps: [...steps, checkStep(refusedIds, advice)],',
    'steps: [...stopSteps(host, [own]), startRestoredStep(host, own)],',
    inIncident('a removed machine boots again', { voters: 3, replicas: 0 }),
  ),
]

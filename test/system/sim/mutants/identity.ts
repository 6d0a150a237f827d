// Planted bugs in how members tell logs, incarnations, leaders and clusters apart.

import { type Mutant, mutantOf, withFaults } from './mutant.ts'

/** A plan with few clients, which leaves time for many faults. */
const calm = {
  clients: 2,
  thinkTimeMs: 60,
  retryingClients: { session: 0, key: 0 },
  faultsDuringBootstrap: false,
}

export const identity: readonly Mutant[] = [
  mutantOf(
    'starts again under the same boot number',
    'node/model/membership.ts',
    'boot: minAssignedIncarnation + index',
    'boot: minAssignedIncarnation',
    withFaults(['crash'], calm),
  ),
  mutantOf(
    'counts the word of a log that no configuration names',
    'raft/raft.ts',
    'if (member === undefined || countsAsMember(member, sender)) return true',
    'return true',
    withFaults(['emptied directory', 'slow disk'], calm),
  ),
  mutantOf(
    'does not notice an older copy',
    'raft/log-identity.ts',
    'return starts < log.start || (nonce !== undefined && nonce !== log.nonce)',
    'return false',
    withFaults(['older copy', 'crash'], calm),
  ),
  mutantOf(
    'ignores that its directory is declared restored',
    'node/storage/storage.ts',
    'await applyRestoredFlag(this.#options, () => this.#declareRestored())',
    '',
    withFaults(['declared restore'], calm),
  ),
  mutantOf(
    'votes again as soon as it has caught up after the loss of its log',
    'raft/term-and-vote.ts',
    'if (isAdmitted) this.#isRebuilding = false',
    'if (isAdmitted || this.#log.commitIndex === this.#log.lastIndex) this.#isRebuilding = false',
    withFaults(['bit flip in log', 'crash'], { ...calm, upgradeAfter: 1 }),
  ),
  mutantOf(
    'serves a second cluster beside the first',
    'node/members/members.ts',
    'return claimByEarlierCluster.claim',
    '{}',
    withFaults(['add member', 'emptied directory'], { ...calm, nodes: 1, spares: 2 }),
  ),
]

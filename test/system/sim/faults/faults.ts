// The list of all faults that the simulator injects, with their weights.

import type { Random } from '../../../../src/testing/simulator/random.ts'
import type { Cluster } from '../cluster.ts'
import { auditedActions } from '../workloads/audited-actions.ts'
import { jumpClock, jumpClockWhileDown, leaveStaleCount } from './clock-faults.ts'
import {
  ageRow,
  corruptValueFile,
  flipLog,
  flipRow,
  garbleEntry,
  loseBatch,
  misdirect,
} from './corruption.ts'
import { empty, loseLog, putBack, restore } from './directory-faults.ts'
import {
  crashAtValueFile,
  failDisk,
  failLevel,
  failValueFile,
  fillDisk,
  hangDisk,
  hangState,
  slowDisk,
} from './disk-faults.ts'
import { flipEntry } from './garbled-entries.ts'
import {
  addMember,
  addReadReplica,
  promoteReadReplica,
  removeMember,
  replaceMember,
} from './member-faults.ts'
import {
  breakConnection,
  bridge,
  changeNetworkConditions,
  cutOneWay,
  hastenResends,
  healLinks,
  isolate,
  split,
  stall,
} from './network-faults.ts'
import {
  crashAll,
  crashInDiskCall,
  crashOne,
  freeze,
  restartCleanly,
  stopNodesWithLastWrite,
  transfer,
} from './process-faults.ts'
import {
  answerLate,
  crashInInstall,
  creepingDelay,
  cutInSnapshot,
  depose,
  deposeWithMinority,
  freezeInRound,
  rapidMemberChanges,
  restartDuringReadIndex,
  reviveOldLeader,
  slowControl,
} from './scripts.ts'

export type Fault = {
  readonly name: string
  /** The fault's relative probability. */
  readonly weight: number
  /**
   * Whether the fault is dangerous mostly in combination with others. The report then lists the faults that
   * it overlapped with.
   */
  readonly countsOverlaps?: true
  /**
   * Injects the fault and returns a description for the transcript. Returns undefined if the fault is
   * impossible right now.
   */
  readonly act: (cluster: Cluster, random: Random) => Promise<string | undefined> | string | undefined
}

export const faults: readonly Fault[] = [
  // ── the network ────────────────────────────────────────────────────────────────────────────────────────────────
  { name: 'weather', weight: 6, act: changeNetworkConditions },
  { name: 'stall', weight: 3, act: stall },
  { name: 'hasty resends', weight: 8, act: hastenResends },
  { name: 'heal links', weight: 8, act: healLinks },
  { name: 'isolate', weight: 4, act: isolate },
  { name: 'split', weight: 2, act: split },
  { name: 'bridge', weight: 2, act: bridge },
  { name: 'one-way cut', weight: 4, act: cutOneWay },
  { name: 'break connection', weight: 4, act: breakConnection },
  { name: 'depose', weight: 5, act: depose },
  { name: 'depose with a minority', weight: 3, act: deposeWithMinority },
  { name: 'usurp', weight: 4, act: reviveOldLeader },
  { name: 'late answers', weight: 4, act: answerLate },
  { name: 'slow control lane', weight: 4, act: slowControl },
  { name: 'creeping delay', weight: 4, act: creepingDelay },
  { name: 'cut in a snapshot', weight: 2, act: cutInSnapshot },
  // ── processes ──────────────────────────────────────────────────────────────────────────────────────────────────
  { name: 'crash', weight: 8, act: (cluster, random) => crashOne(cluster, random, 'process') },
  { name: 'power loss', weight: 8, act: (cluster, random) => crashOne(cluster, random, 'power') },
  { name: 'crash within a disk call', weight: 6, act: crashInDiskCall },
  { name: 'crash at a value file', weight: 4, act: crashAtValueFile },
  { name: 'crash in an install', weight: 2, act: crashInInstall },
  { name: 'crash of all', weight: 1, act: (cluster) => crashAll(cluster, 'process') },
  { name: 'power loss of all', weight: 2, act: (cluster) => crashAll(cluster, 'power') },
  { name: 'clean restart', weight: 3, act: restartCleanly },
  { name: 'freeze', weight: 4, act: freeze },
  { name: 'freeze in a round', weight: 5, act: freezeInRound },
  { name: 'restart in a question', weight: 4, act: restartDuringReadIndex },
  { name: 'transfer', weight: 5, act: transfer },
  { name: 'clock jump', weight: 2, act: jumpClock },
  { name: 'clocks set while all are down', weight: 1, act: jumpClockWhileDown },
  { name: 'stale count', weight: 1, countsOverlaps: true, act: leaveStaleCount },
  { name: 'stop who has the last write', weight: 4, countsOverlaps: true, act: stopNodesWithLastWrite },
  // ── members ────────────────────────────────────────────────────────────────────────────────────────────────────
  { name: 'add member', weight: 5, act: addMember },
  { name: 'add read replica', weight: 6, act: addReadReplica },
  { name: 'promote read replica', weight: 1, act: promoteReadReplica },
  { name: 'remove member', weight: 3, act: removeMember },
  { name: 'replace member', weight: 3, act: replaceMember },
  { name: 'changes in a hurry', weight: 4, act: rapidMemberChanges },
  { name: 'audited actions', weight: 4, act: auditedActions },
  // ── disks ──────────────────────────────────────────────────────────────────────────────────────────────────────
  { name: 'slow disk', weight: 3, act: slowDisk },
  { name: 'hung disk', weight: 3, act: hangDisk },
  { name: 'hung state', weight: 2, act: hangState },
  { name: 'failed value file', weight: 2, act: failValueFile },
  { name: 'failed sync', weight: 3, act: (cluster, random) => failDisk(cluster, random, 'sync') },
  { name: 'failed write', weight: 2, act: (cluster, random) => failDisk(cluster, random, 'write') },
  { name: 'full disk', weight: 2, act: fillDisk },
  { name: 'failed LevelDB', weight: 2, act: failLevel },
  // ── corruption ─────────────────────────────────────────────────────────────────────────────────────────────────
  { name: 'bit flip in log', weight: 3, act: flipLog },
  { name: 'misdirected write', weight: 2, act: misdirect },
  { name: 'bit flip in LevelDB', weight: 2, act: flipRow },
  { name: 'lost LevelDB batch', weight: 2, act: loseBatch },
  { name: 'lost or stale row', weight: 2, act: ageRow },
  {
    name: 'bit flip in value file',
    weight: 1,
    act: (cluster, random) => corruptValueFile(cluster, random, 'flip'),
  },
  { name: 'lost value file', weight: 1, act: (cluster, random) => corruptValueFile(cluster, random, 'lose') },
  { name: 'garbled entry', weight: 2, countsOverlaps: true, act: garbleEntry },
  {
    name: 'bit flip in a sent entry',
    weight: 2,
    act: (cluster, random) => flipEntry(cluster, random, 'in flight'),
  },
  {
    name: 'bit flip before a save',
    weight: 1,
    act: (cluster, random) => flipEntry(cluster, random, 'before its save'),
  },
  {
    name: 'bit flip before an apply',
    weight: 1,
    act: (cluster, random) => flipEntry(cluster, random, 'before its apply'),
  },
  { name: 'lost log', weight: 2, countsOverlaps: true, act: loseLog },
  { name: 'emptied directory', weight: 2, countsOverlaps: true, act: empty },
  { name: 'older copy', weight: 4, countsOverlaps: true, act: putBack },
  { name: 'declared restore', weight: 2, countsOverlaps: true, act: restore },
]

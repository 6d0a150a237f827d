// For disaster recovery: turns the last surviving copy of a state into the initial state of a new cluster.
// The clients' data is kept.

import type { Configuration } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import { classifyLevelError } from '../engine/failure.ts'
import type { StateLevel } from '../engine/level.ts'
import {
  batchNumberRowOf,
  hasSingleVersionMarker,
  readLastBatch,
  singleVersionMarkerRow,
  writeBatch,
} from '../engine/writer.ts'
import { revisionAfterLoss } from '../model/revisions.ts'
import { corruptStateError } from '../rows/record.ts'
import { encodeMeta } from '../rows/rows.ts'
import { readMeta } from './verify.ts'

/** The id and the members of the new cluster. */
export type NewCluster = {
  readonly clusterId: string
  readonly configuration: Configuration
  /**
   * The time of the recovery, in milliseconds since the epoch. The new cluster's first revision is derived
   * from it.
   */
  readonly bootstrappedAt: number
}

/**
 * Assigns the state to the new cluster in one durable batch. A second call changes nothing. Afterwards the
 * state does not count as cleanly closed, so all rows are verified against the digest before the node serves
 * them.
 */
export async function reassignCluster(
  level: StateLevel,
  { clusterId, configuration, bootstrappedAt }: NewCluster,
  clock: Clock,
): Promise<void> {
  const rejectAsReadFailure = (error: unknown) => Promise.reject(classifyLevelError(error, 'read'))
  const lastWriteBatch = await readLastBatch(level).catch(rejectAsReadFailure)
  if (lastWriteBatch === undefined) throw corruptStateError('its metadata row is missing')
  const meta = await readMeta(level).catch(rejectAsReadFailure)
  if (meta.clusterId === clusterId) return
  const nextBatch = { number: lastWriteBatch.number + 1, lastApplied: lastWriteBatch.lastApplied }
  // The single-version marker (see `singleVersionMarkerKey`) is valid only if it has the number of the last
  // write batch. This function writes a new batch, so it renews a valid marker. An outdated marker must stay
  // outdated: it tells the next start that an earlier version of Trivet has written to this database.
  const singleVersionRows = (await hasSingleVersionMarker(level, lastWriteBatch).catch(rejectAsReadFailure))
    ? [singleVersionMarkerRow(nextBatch)]
    : []
  const revision = revisionAfterLoss({ lastKnownRevision: meta.revision, time: bootstrappedAt })
  // The periodic digest is removed, because it describes the old cluster's state.
  const newMetaRow = encodeMeta({ ...meta, clusterId, configuration, revision, periodicDigest: undefined })
  await writeBatch(level, [newMetaRow, ...singleVersionRows, batchNumberRowOf(nextBatch)], clock)
}

// Lets the Keys page show a node's local, possibly stale, copy of the keys while the cluster has no leader.

import type { ComponentChildren } from 'preact'
import { useEffect, useMemo } from 'preact/hooks'
import { useRerenderOnSample } from '../cluster/cluster-poller.ts'
import { SessionProvider, staleSessionOf, useSession } from '../session.ts'
import { runAfterDiscardingEdit } from '../unsaved-edit.ts'

/**
 * Offers stale reads on a page whose reads have failed. It renders nothing if the node knows a leader, or
 * does not respond.
 */
export function StaleReadOffer({ onAccept }: { readonly onAccept: () => void }) {
  const { cluster, unreachableSince } = useRerenderOnSample(useSession().clusterPoller)
  if (cluster === undefined || cluster.leader !== undefined || unreachableSince !== undefined) return null
  return (
    <div class="card stale-notice" role="status">
      <p>
        <strong>This node knows no leader, so it cannot confirm that its keys are current.</strong> A leader
        needs a majority of the voters. You can still read its copy, which may miss recent writes.
      </p>
      <button type="button" onClick={() => runAfterDiscardingEdit(onAccept)}>
        Read stale keys
      </button>
    </div>
  )
}

/** Gives `children` a session in which all reads are stale reads, and shows a notice about that. */
export function StaleReads({
  onExit,
  children,
}: {
  readonly onExit: () => void
  readonly children: ComponentChildren
}) {
  const session = useSession()
  const staleSession = useMemo(() => staleSessionOf(session), [session])
  useEffect(() => () => void staleSession.client.close(), [staleSession])
  return (
    <SessionProvider value={staleSession}>
      <div class="card stale-notice" role="status">
        <p>
          <strong>These keys are this node's own copy, and may be out of date.</strong> Editing and history
          are off.
        </p>
        <button type="button" onClick={onExit}>
          Read current keys
        </button>
      </div>
      {children}
    </SessionProvider>
  )
}

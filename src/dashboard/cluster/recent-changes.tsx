// Shows the latest key changes of all stores, read from the stores' histories.

import type { RemoteClient } from '../../sdk/client.ts'
import { clusterTime } from '../clock.ts'
import { formatTimeAgo } from '../format.ts'
import { plainTokenName } from '../key-label.ts'
import { ChangedKeys, verbOf } from '../keys/history/change-facts.tsx'
import { type ChangeGroup, readChangeGroups } from '../keys/history/change-groups.ts'
import { useQuery } from '../query.ts'
import { identityOfRoots, type KeyTreeRoot } from '../roots.ts'
import { hrefOf } from '../route.ts'
import { useSession } from '../session.ts'

const maxShownChanges = 6
/** The card reads at most this many stores, because each store costs a request. */
const maxStoresToRead = 20
const maxNamedStores = 3

type StoreChange = { readonly store: string; readonly group: ChangeGroup }

export function RecentChanges({ roots }: { readonly roots: readonly KeyTreeRoot[] }) {
  const { client } = useSession()
  const rootsWithHistory = roots.filter(({ historyFrom }) => historyFrom !== undefined)
  const storesWithoutHistory = [
    ...new Set(roots.filter((root) => !rootsWithHistory.includes(root)).map(({ store }) => store)),
  ]
  const rootsToRead = rootsWithHistory.slice(0, maxStoresToRead)
  const { value: groups, failure } = useQuery(
    (signal) => readLatestChanges(client, rootsToRead, signal),
    [identityOfRoots(rootsToRead)],
    {
      trigger: 'writes',
      pauseMs: 1000,
    },
  )
  return (
    <section class="card" aria-label="Recent changes">
      <header>
        <h2>Recent changes</h2>
        <a href={hrefOf('watch')}>Follow live</a>
      </header>
      {groups === undefined ? (
        <p class="empty">{failure ?? 'Loading…'}</p>
      ) : groups.length > 0 ? (
        <ol class="recent">
          {groups.map(({ store, group }) => {
            const [{ revision, by, time }] = group.changes
            return (
              <li key={`${store} ${revision}`}>
                <span>
                  <ChangedKeys store={store} group={group} />
                </span>
                <small title={by}>
                  {verbOf(group)}
                  {by !== undefined && ` by ${plainTokenName(by)}`}
                  {roots.length > 1 && ` in ${store}`}
                </small>
                <time dateTime={time.toISOString()} title={time.toLocaleString('sv')}>
                  {formatTimeAgo(time, clusterTime())}
                </time>
              </li>
            )
          })}
        </ol>
      ) : (
        <NoChanges hasHistory={rootsWithHistory.length > 0} />
      )}
      {groups !== undefined && failure !== undefined && <p class="quiet">{failure}</p>}
      {rootsWithHistory.length > maxStoresToRead && <small>From the first {maxStoresToRead} stores.</small>}
      {rootsWithHistory.length > 0 && storesWithoutHistory.length > 0 && (
        <p class="quiet">
          Stores without history are left out: {storesWithoutHistory.slice(0, maxNamedStores).join(', ')}
          {storesWithoutHistory.length > maxNamedStores &&
            ` and ${storesWithoutHistory.length - maxNamedStores} more`}
          .
        </p>
      )}
    </section>
  )
}

function NoChanges({ hasHistory }: { readonly hasHistory: boolean }) {
  if (!hasHistory) {
    return (
      <p class="empty">
        Changes are listed for stores that keep a history. An admin turns it on under Stores.
      </p>
    )
  }
  return (
    <p class="empty">
      No changes yet. <a href={hrefOf('keys')}>Create a key</a>, or run <code>trivet set greeting hello</code>
      .
    </p>
  )
}

async function readLatestChanges(
  client: RemoteClient,
  roots: readonly KeyTreeRoot[],
  signal: AbortSignal,
): Promise<StoreChange[]> {
  // The map removes duplicates. If two grants of the token have overlapping prefixes, the same change is read
  // twice.
  const changesById = new Map<string, StoreChange>()
  for (const { store, prefix, historyFrom } of roots) {
    const query = { prefix, by: undefined, maxGroups: maxShownChanges, signal }
    for (const group of await readChangeGroups(client.store(store), query, historyFrom?.revision ?? 0))
      changesById.set(`${store} ${group.changes[0].revision}`, { store, group })
  }
  return [...changesById.values()]
    .sort((one, other) => other.group.changes[0].revision - one.group.changes[0].revision)
    .slice(0, maxShownChanges)
}

// Keeps the session's grants current, because an admin may change them while the tab is logged in.

import type { ComponentChildren } from 'preact'
import { useRef } from 'preact/hooks'
import type { Me } from '../sdk/index.ts'
import { useRerenderOnSample } from './cluster/cluster-poller.ts'
import { useQuery } from './query.ts'
import { SessionProvider, useSession } from './session.ts'
import { hasUnsavedEdit } from './unsaved-edit.ts'

function accessOf({ principal, grants }: Me): string {
  return JSON.stringify([principal, grants])
}

/** Gives `children` a new session object whenever the token's access has changed. */
export function CurrentGrants({ children }: { readonly children: ComponentChildren }) {
  const session = useSession()
  const current = useRef(session)
  useRerenderOnSample(session.clusterPoller)
  // A failure needs no message here, because the frame reports a refused token and a silent node.
  const { value: me } = useQuery((signal) => session.client.me({ isStale: true, signal }), [session], {
    trigger: 'changes',
  })
  // A change waits for an unsaved edit, because it may remove the page that has the editor.
  if (me !== undefined && accessOf(me) !== accessOf(current.current.me) && !hasUnsavedEdit())
    current.current = { ...session, me }
  return <SessionProvider value={current.current}>{children}</SessionProvider>
}

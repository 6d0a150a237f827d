// The requests for a store's history.

import type { HistoryRequest } from '../model/backend.ts'
import type { CallOptions } from '../model/types.ts'
import { queryString, storePath } from '../transport/paths.ts'
import type { Requester } from '../transport/requester.ts'
import type { HttpResponse } from '../transport/retry-rules.ts'

export function sendHistoryRequest(
  requester: Requester,
  { type, store, parameters }: HistoryRequest,
  { signal }: CallOptions,
): Promise<HttpResponse> {
  const queryEntries = Object.entries(parameters).map(([name, value]) => [name, value?.toString()])
  const path = `${storePath(store)}/${type === 'changedKeys' ? 'changed-keys' : 'history'}${queryString(Object.fromEntries(queryEntries))}`
  // `effect: 'none'` lets the client always retry the request. That is safe for a purge too, because purging
  // a key twice does no harm.
  return requester.send({ method: type === 'purge' ? 'DELETE' : 'GET', path, effect: 'none', signal })
}

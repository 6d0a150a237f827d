// Runs a revert page by page. The node decides and writes, so no value travels to the client.

import { TrivetError } from '../../protocol/errors.ts'
import { resolvePoint } from '../keys/history.ts'
import { checkUnicode } from '../model/operations.ts'
import { formatPoint } from '../model/options.ts'
import type { RevertOptions, RevertResult, UndoBackend } from '../model/undo-types.ts'
import { addPageToCounts, zeroUndoCounts } from './counts.ts'

export async function revert(
  backend: UndoBackend,
  store: string,
  options: RevertOptions,
): Promise<RevertResult> {
  const { key, prefix, all, by, includeMinted, asOf, includeExpired, signal, onProgress } = options
  checkUnicode(key ?? '', 'key')
  for (const text of [prefix ?? []].flat()) checkUnicode(text, 'prefix')
  const to = formatPoint(await resolvePoint(backend, store, options.to, 'to', options), 'to')
  if (to === undefined)
    throw new TrivetError('invalid-request', 'to must be a revision, a time or a duration', { field: 'to' })
  const query = {
    key,
    prefix,
    all,
    to,
    ...(by !== undefined && { by }),
    includeMinted,
    asOf,
    includeExpired,
    // Always sent, so that a node which would split transactions refuses the request.
    independentKeys: Boolean(options.independentKeys),
    dryRun: Boolean(options.dryRun),
  }
  let counts = zeroUndoCounts
  for (let cursor: string | undefined; ;) {
    const page = await backend.revert(store, { ...query, cursor }, { signal })
    counts = addPageToCounts(counts, page)
    await onProgress?.(page.keys, counts)
    if (page.cursor === undefined) return { to: page.to, asOf: page.asOf, ...counts }
    cursor = page.cursor
  }
}

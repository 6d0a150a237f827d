// Holds a restore to the plan that its dialog has shown. The plan's `asOf` protects only keys that were written
// since. A deleted key has no revision, so a node takes it for a key that has been absent all along.

import type { KeyAction } from '../../../protocol/undo.ts'
import type { RestoreOptions, RestoreResult, UndoBackend, UndoCounts } from '../../../sdk/model/undo-types.ts'
import { restore } from '../../../sdk/undo/restore.ts'

/** The result of a dry run, with the action for each key that it would write. */
type RestorePlan = RestoreResult & { readonly writes: ReadonlyMap<string, KeyAction['action']> }

type RestoreTarget = { readonly backend: UndoBackend; readonly store: string; readonly file: Blob }

export async function planRestore(
  { backend, store, file }: RestoreTarget,
  options: RestoreOptions,
): Promise<RestorePlan> {
  const writes = new Map<string, KeyAction['action']>()
  const onProgress: RestoreOptions['onProgress'] = (keys, counts) => {
    for (const { key, action } of keys) if (action !== 'skip') writes.set(key, action)
    return options.onProgress?.(keys, counts)
  }
  return { ...(await restore(backend, store, file, { ...options, dryRun: true, onProgress })), writes }
}

/**
 * Makes only the writes of the plan, and skips every other write as `changed`. It repeats the dry run of each
 * page just before writing it. So a key that is to be overwritten has one round trip in which a delete goes
 * unnoticed.
 */
export async function restoreAsPlanned(
  { backend, store, file }: RestoreTarget,
  options: RestoreOptions,
  plan: RestorePlan,
): Promise<UndoCounts> {
  const restorePage: UndoBackend['restore'] = async (_store, query, callOptions) => {
    // New keys need no second dry run, because `asOf` protects a key that somebody has created meanwhile.
    if (query.keys.every(({ key }) => plan.writes.get(key) === 'create'))
      return backend.restore(store, query, callOptions)
    const current = await backend.restore(store, { ...query, dryRun: true }, callOptions)
    const keysToWrite = new Set<string>()
    const skips: KeyAction[] = []
    for (const { key, action, reason = 'changed' } of current.keys) {
      if (action === plan.writes.get(key)) keysToWrite.add(key)
      else skips.push({ key, action: 'skip', reason })
    }
    const keys = query.keys.filter(({ key }) => keysToWrite.has(key))
    const written = await backend.restore(store, { ...query, keys }, callOptions)
    return { keys: [...written.keys, ...skips], unchanged: written.unchanged + current.unchanged }
  }
  return restore({ ...backend, restore: restorePage }, store, file, { ...options, asOf: plan.asOf })
}

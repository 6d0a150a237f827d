// Saves a value unless somebody else has changed its key. A save whose response was lost may have changed the key
// too, and that is no conflict.

import { useRef } from 'preact/hooks'
import { type Entry, type SetOptions, TrivetError } from '../../sdk/index.ts'
import { useSession } from '../session.ts'

type Save = Pick<SetOptions, 'ttl' | 'expires'> & {
  readonly store: string
  readonly key: string
  readonly value: string | Uint8Array
  readonly contentType: string
  /** The revision that the user has seen. Undefined if the key must be absent. */
  readonly seenRevision: number | undefined
}

export type Conflict = {
  /** The key's current entry. Undefined if the key does not exist. */
  readonly entry: Entry | undefined
  /** A sentence that says what has become of the user's value. */
  readonly outcomeText: string
}

/** A hook whose function saves a value, and resolves with a conflict if it has not. */
export function useConditionalSave(): (save: Save) => Promise<Conflict | undefined> {
  const { client } = useSession()
  const unconfirmedSaves = useRef<readonly Save[]>([])
  const trySave = async (save: Save): Promise<Conflict | undefined> => {
    const { store, key, value, seenRevision, ...options } = save
    const condition = seenRevision === undefined ? { ifAbsent: true } : { ifRevision: seenRevision }
    try {
      await client.store(store).set(key, value, { ...options, ...condition })
      return undefined
    } catch (error) {
      if (!(error instanceof TrivetError)) throw error
      if (error.outcome === 'unknown') unconfirmedSaves.current = [...unconfirmedSaves.current, save]
      if (error.code !== 'condition-failed') throw error
    }
    const entry = await client.store(store).getEntry(key)
    const earlierSaves = unconfirmedSaves.current.filter((one) => one.store === store && one.key === key)
    if (entry !== undefined && earlierSaves.some((one) => isResultOf(one, entry))) {
      unconfirmedSaves.current = []
      // The key is written again, because the user may have edited the value or the TTL since.
      return trySave({ ...save, seenRevision: entry.revision })
    }
    const outcomeText =
      earlierSaves.length === 0
        ? 'Nothing was saved.'
        : 'Your earlier save got no response, and may have taken effect before that.'
    return { entry, outcomeText }
  }
  return trySave
}

function isResultOf({ value, contentType }: Save, entry: Entry): boolean {
  const bytes = typeof value === 'string' ? new TextEncoder().encode(value) : value
  return (
    contentType === entry.contentType &&
    bytes.length === entry.value.length &&
    bytes.every((byte, index) => byte === entry.value[index])
  )
}

// Tells the user what another client has done to a key that the user was about to change.

import type { ComponentChildren } from 'preact'
import { useMemo } from 'preact/hooks'
import type { Entry } from '../../sdk/index.ts'
import { DiffView } from '../diff-view.tsx'
import { formatNumber } from '../format.ts'
import type { Conflict } from './conditional-save.ts'
import { draftOfEntry } from './draft.ts'

/** Warns that a key which is gone does not get its expiry or lease back when it is saved again. */
export function LostExpiryWarning({ entry: { leased, expires } }: { readonly entry: Entry }) {
  if (!leased && expires === undefined) return null
  return (
    <p class="warning">
      The key had {leased ? 'a lease' : 'an expiry'}, which is gone. The new key never expires, unless its
      store has a default TTL.
    </p>
  )
}

function describeExpiry({ leased, expires }: Entry): string {
  if (leased) return 'expires with a lease'
  return expires === undefined ? 'never expires' : `expires on ${expires.toLocaleString('sv')}`
}

/** Names the changes that a diff of the values does not show. */
function describeOtherChanges(original: Entry, current: Entry): string {
  return [
    current.contentType !== original.contentType &&
      `Its type is now ${current.contentType}, and your edit would make it ${original.contentType} again.`,
    describeExpiry(current) !== describeExpiry(original) && `It now ${describeExpiry(current)}.`,
  ]
    .filter(Boolean)
    .join(' ')
}

export function ConflictView({
  originalEntry,
  conflict: { entry: currentEntry, outcomeText },
  text,
  hasNewTtl,
  children,
}: {
  readonly originalEntry: Entry
  readonly conflict: Conflict
  /** The user's edit. Undefined while the editor shows it. */
  readonly text: string | undefined
  readonly hasNewTtl: boolean
  /** The user's choices. */
  readonly children: ComponentChildren
}) {
  const before = useMemo(() => draftOfEntry(originalEntry).text, [originalEntry])
  const currentText = useMemo(() => currentEntry && draftOfEntry(currentEntry).text, [currentEntry])
  const goneText =
    originalEntry.leased || originalEntry.expires !== undefined ? 'expired or was deleted' : 'was deleted'
  return (
    <section class="conflict" role="alert">
      <h2>The key {currentEntry === undefined ? goneText : 'was changed'} while you edited it</h2>
      <p>
        You edited revision {formatNumber(originalEntry.revision)}, and the key{' '}
        {currentEntry === undefined
          ? 'no longer exists'
          : `is at revision ${formatNumber(currentEntry.revision)} now`}
        . {outcomeText}
      </p>
      {currentEntry === undefined ? (
        !hasNewTtl && <LostExpiryWarning entry={originalEntry} />
      ) : (
        <p class="warning">
          {currentText === before && 'Its text is the same. '}
          {describeOtherChanges(originalEntry, currentEntry)}
        </p>
      )}
      <div class="versions">
        {currentText !== undefined && (
          <div>
            <h3>Current value</h3>
            <DiffView before={before} after={currentText} />
          </div>
        )}
        {text !== undefined && (
          <div>
            <h3>Your edit</h3>
            <DiffView before={before} after={text} />
          </div>
        )}
      </div>
      {children}
    </section>
  )
}

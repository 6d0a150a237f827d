// Edits a value. Saves it only if it has not changed since it was shown. Otherwise it shows both versions and lets the
// user decide.

import { useMemo, useState } from 'preact/hooks'
import { type Entry, type SetOptions, TrivetError } from '../../sdk/index.ts'
import { DiffView } from '../diff-view.tsx'
import { Failure } from '../failure.tsx'
import { LifetimeField } from '../field.tsx'
import { errorMessage, formatNumber } from '../format.ts'
import { useSession } from '../session.ts'
import { textOf } from './content.ts'
import { type Draft, draftOf } from './draft.ts'

/** The current entry of the key; undefined when the key was deleted. */
type Conflict = { readonly entry: Entry | undefined }

function draftOfEntry({ value, contentType }: Entry): Draft {
  return draftOf(textOf(value) ?? '', contentType)
}

export function Editor({
  store,
  entry,
  close,
  saved,
}: {
  readonly store: string
  readonly entry: Entry
  readonly close: () => void
  readonly saved: () => void
}) {
  const { client } = useSession()
  const { key, contentType } = entry
  const { text: first, toStored } = useMemo(() => draftOfEntry(entry), [entry])
  const [text, setText] = useState(first)
  const [lifetime, setLifetime] = useState('')
  const [failure, setFailure] = useState<string>()
  const [conflict, setConflict] = useState<Conflict>()
  const [isBusy, setIsBusy] = useState(false)

  const save = async (condition: Pick<SetOptions, 'ifRevision' | 'ifAbsent'>): Promise<void> => {
    setFailure(undefined)
    setIsBusy(true)
    const handle = client.store(store)
    try {
      // The cluster keeps the lifetime, because a touch may have changed it without changing the revision.
      const ttl = lifetime === '' ? 'keep' : lifetime
      await handle.set(key, toStored(text), { contentType, ttl, ...condition })
      saved()
    } catch (error) {
      setIsBusy(false)
      if (error instanceof TrivetError && error.code === 'condition-failed') {
        try {
          setConflict({ entry: await handle.getEntry(key) })
          return
        } catch (second) {
          setFailure(errorMessage(second))
          return
        }
      }
      setFailure(errorMessage(error))
    }
  }

  if (conflict !== undefined) {
    const { entry: theirs } = conflict
    const theirText = theirs === undefined ? '' : draftOfEntry(theirs).text
    return (
      <section class="conflict" role="alert">
        <h2>
          {theirs === undefined
            ? 'The key was deleted while you edited it'
            : 'The key was changed while you edited it'}
        </h2>
        <p>
          {theirs === undefined
            ? `You edited revision ${formatNumber(entry.revision)}, and the key no longer exists.`
            : `You edited revision ${formatNumber(entry.revision)}, and the key is at revision ${formatNumber(theirs.revision)} now.`}{' '}
          Nothing was saved yet.
        </p>
        <div class="versions">
          {theirs !== undefined && (
            <div>
              <h3>Current value</h3>
              <DiffView before={first} after={theirText} />
            </div>
          )}
          <div>
            <h3>Your edit</h3>
            <DiffView before={first} after={text} />
          </div>
        </div>
        <p class="buttons">
          <button type="button" onClick={saved}>
            {theirs === undefined ? 'Leave it deleted' : 'Discard your edit'}
          </button>
          <button type="button" onClick={() => setConflict(undefined)}>
            Continue editing
          </button>
          <button
            type="button"
            class="dangerous"
            onClick={() => {
              setConflict(undefined)
              void save(theirs === undefined ? { ifAbsent: true } : { ifRevision: theirs.revision })
            }}
          >
            {theirs === undefined
              ? 'Save yours as a new key'
              : `Replace revision ${formatNumber(theirs.revision)} with your edit`}
          </button>
        </p>
      </section>
    )
  }
  return (
    <form
      class="editor"
      onSubmit={(event) => {
        event.preventDefault()
        void save({ ifRevision: entry.revision })
      }}
    >
      <label>
        Value
        <textarea
          spellcheck={false}
          rows={Math.min(24, Math.max(6, text.split('\n', 24).length + 1, Math.ceil(text.length / 80)))}
          value={text}
          onInput={({ currentTarget }) => setText(currentTarget.value)}
        />
      </label>
      <LifetimeField label="New lifetime" value={lifetime} set={setLifetime} empty="unchanged" mayBeNone />
      {entry.leased && (
        <p class="quiet">
          {lifetime === ''
            ? 'The key stays attached to its lease.'
            : 'A new lifetime detaches the key from its lease.'}
        </p>
      )}
      <Failure reason={failure} />
      <p class="buttons">
        <button type="submit" class="main" disabled={isBusy}>
          Save
        </button>
        <button type="button" onClick={close}>
          Cancel
        </button>
        <span class="quiet">Saved only if nobody has changed the key in the meantime.</span>
      </p>
    </form>
  )
}

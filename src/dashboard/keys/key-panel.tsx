// The panel for one key: its value in the best view, and the actions for it.

import { useCallback, useEffect, useState } from 'preact/hooks'
import type { Entry } from '../../sdk/index.ts'
import { Commands, curl, word } from '../commands.tsx'
import { errorMessage, formatBytes, formatNumber } from '../format.ts'
import { keyLabel } from '../key-label.ts'
import type { Root } from '../session.ts'
import { useSession } from '../session.ts'
import { textOf } from './content.ts'
import { Editor } from './editor.tsx'
import { KeyVersions } from './history/key-versions.tsx'
import { Lifetime } from './lifetime.tsx'
import { ValueView } from './value-view.tsx'

type Shown =
  | { readonly type: 'reading' }
  | { readonly type: 'failed'; readonly why: string }
  | { readonly type: 'missing' }
  | { readonly type: 'there'; readonly entry: Entry }

type Mode = 'reading' | 'editing' | 'deleting'

export function KeyPanel({
  root,
  name,
  changed,
}: {
  readonly root: Root
  readonly name: string
  readonly changed: () => void
}) {
  const { client } = useSession()
  const { store, mayWrite, historyFrom } = root
  const [shown, setShown] = useState<Shown>({ type: 'reading' })
  const [mode, setMode] = useState<Mode>('reading')
  const [failure, setFailure] = useState<string>()
  const read = useCallback(async (): Promise<void> => {
    try {
      const entry = await client.store(store).getEntry(name)
      setShown(entry === undefined ? { type: 'missing' } : { type: 'there', entry })
    } catch (error) {
      setShown({ type: 'failed', why: errorMessage(error) })
    }
  }, [client, store, name])
  // A new root means that the page was refreshed. An open editor keeps the revision that it began with.
  useEffect(() => {
    if (mode === 'reading') void read()
  }, [read, root])

  if (shown.type === 'reading') return <p class="quiet">Loading…</p>
  if (shown.type === 'failed') {
    return (
      <p class="failure">
        {shown.why}{' '}
        <button type="button" onClick={() => void read()}>
          Try again
        </button>
      </p>
    )
  }
  const current = shown.type === 'there' ? shown.entry.revision : undefined
  const versions = historyFrom && (
    <KeyVersions key="versions" root={root} name={name} current={current} changed={changed} />
  )
  if (shown.type === 'missing') {
    return (
      <section class="panel" aria-label={keyLabel(name)}>
        <h1>{keyLabel(name)}</h1>
        <p class="quiet">This key does not exist. It may have been deleted or expired.</p>
        {versions}
      </section>
    )
  }
  const { entry } = shown
  const { revision, value, contentType, expires, leased } = entry
  const remove = async (): Promise<void> => {
    try {
      await client.store(store).delete(name, { ifRevision: revision })
      setShown({ type: 'missing' })
      setMode('reading')
      changed()
    } catch (error) {
      setFailure(errorMessage(error))
      setMode('reading')
      await read()
    }
  }
  return (
    <section class="panel" aria-label={keyLabel(name)}>
      <h1>{keyLabel(name)}</h1>
      <dl class="facts">
        <div>
          <dt>Store</dt>
          <dd>{store}</dd>
        </div>
        <div>
          <dt>Size</dt>
          <dd>{formatBytes(value.length)}</dd>
        </div>
        <div>
          <dt>Type</dt>
          <dd>{contentType}</dd>
        </div>
        <div>
          <dt>Revision</dt>
          <dd>{formatNumber(revision)}</dd>
        </div>
        <div>
          <dt>Expires</dt>
          <dd>
            {leased ? 'with its lease' : expires === undefined ? 'never' : <Lifetime expires={expires} />}
          </dd>
        </div>
      </dl>
      {failure !== undefined && (
        <p class="failure" role="alert">
          {failure}
        </p>
      )}
      {mode === 'editing' ? (
        <Editor
          store={store}
          entry={entry}
          close={() => setMode('reading')}
          saved={() => {
            setMode('reading')
            setFailure(undefined)
            void read()
            changed()
          }}
        />
      ) : (
        <ValueView value={value} contentType={contentType} name={name}>
          {mayWrite && textOf(value) !== undefined && (
            <button type="button" onClick={() => setMode('editing')}>
              Edit
            </button>
          )}
          {mayWrite && mode === 'reading' && (
            <button type="button" onClick={() => setMode('deleting')}>
              Delete
            </button>
          )}
          {mode === 'deleting' && (
            <span class="asking" role="alert">
              Delete this key{historyFrom === undefined && ' permanently'}?{' '}
              <button type="button" class="dangerous" onClick={() => void remove()}>
                Delete it
              </button>{' '}
              <button type="button" onClick={() => setMode('reading')}>
                Keep it
              </button>
            </span>
          )}
        </ValueView>
      )}
      {mode !== 'editing' && versions}
      <Commands
        lines={[
          `trivet get --store ${store} ${word(name)}`,
          ...(historyFrom === undefined ? [] : [`trivet history --store ${store} ${word(name)}`]),
          curl(`/v1/stores/${store}/keys/${name.split('/').map(encodeURIComponent).join('/')}`),
        ]}
      />
    </section>
  )
}

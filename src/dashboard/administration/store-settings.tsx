// The form fields for a store's settings, and the dialogs that create a store or change its settings.

import { useState } from 'preact/hooks'
import type { SettingsDescription } from '../../protocol/settings.ts'
import { formatSize, parseSize } from '../../protocol/size.ts'
import type { StoreDescription, StoreSettings } from '../../sdk/index.ts'
import { Confirmation } from '../confirmation.tsx'
import { requireUnchanged } from '../dialog.tsx'
import { DurationField, Field } from '../field.tsx'
import { useSession } from '../session.ts'
import { QuotaFields, sizeValidation } from './quota-fields.tsx'

/** The text of each settings field. An empty text turns the setting off. */
type SettingsDraft = Readonly<Record<keyof SettingsDescription, string>>

function draftOf({
  ttl = '',
  history = '',
  historyBytes,
  maxBytes,
  maxKeys,
}: SettingsDescription): SettingsDraft {
  const sizeText = (bytes: number | undefined) => (bytes === undefined ? '' : formatSize(bytes))
  return {
    ttl,
    history,
    historyBytes: sizeText(historyBytes),
    maxBytes: sizeText(maxBytes),
    maxKeys: String(maxKeys ?? ''),
  }
}

function settingsOf({ ttl, history, historyBytes, maxBytes, maxKeys }: SettingsDraft): StoreSettings {
  const parseCount = (text: string) => (text === '' ? undefined : (parseSize(text) ?? Number.NaN))
  return {
    ttl: ttl || undefined,
    history: history || undefined,
    historyBytes: parseCount(historyBytes),
    maxBytes: parseCount(maxBytes),
    maxKeys: parseCount(maxKeys),
  }
}

function SettingsFields({
  draft,
  setDraft,
}: {
  readonly draft: SettingsDraft
  readonly setDraft: (draft: SettingsDraft) => void
}) {
  const fieldPropsOf = (name: keyof SettingsDraft) => ({
    value: draft[name],
    setValue: (text: string) => setDraft({ ...draft, [name]: text }),
  })
  return (
    <>
      <DurationField label="Default TTL" {...fieldPropsOf('ttl')} emptyValueHint="no limit" />
      <DurationField label="Keep history for" {...fieldPropsOf('history')} emptyValueHint="no history" />
      <Field
        label="Max history size"
        {...fieldPropsOf('historyBytes')}
        {...sizeValidation}
        placeholder="2GiB"
      />
      <QuotaFields draft={draft} setDraft={setDraft} />
    </>
  )
}

export function SettingsDialog({
  store,
  close,
}: {
  readonly store: StoreDescription
  readonly close: () => void
}) {
  const { client } = useSession()
  const [initialDraft] = useState(() => draftOf(store))
  const [draft, setDraft] = useState(initialDraft)
  // Only the edited settings are sent, so that saving does not undo another admin's change to a different
  // setting.
  const editedSettingNames = (Object.keys(draft) as (keyof SettingsDraft)[]).filter(
    (name) => draft[name] !== initialDraft[name],
  )
  const save = async (): Promise<void> => {
    const currentDraft = draftOf((await client.stores()).find(({ name }) => name === store.name) ?? store)
    requireUnchanged('a setting that you have edited', {
      shown: editedSettingNames.map((name) => initialDraft[name]),
      current: editedSettingNames.map((name) => currentDraft[name]),
    })
    const settings = settingsOf(draft)
    await client.updateStore(
      store.name,
      Object.fromEntries(editedSettingNames.map((name) => [name, settings[name] ?? null])),
    )
  }
  return (
    <Confirmation
      title={`Settings of ${store.name}`}
      submitLabel="Save"
      canSubmit={editedSettingNames.length > 0}
      close={close}
      onSubmit={save}
    >
      <SettingsFields draft={draft} setDraft={setDraft} />
      <p>A shorter or smaller history deletes old versions for good. A lower quota deletes nothing.</p>
    </Confirmation>
  )
}

export function NewStoreDialog({ close }: { readonly close: () => void }) {
  const { client } = useSession()
  const [name, setName] = useState('')
  const [draft, setDraft] = useState(draftOf({}))
  return (
    <Confirmation
      title="New store"
      submitLabel="Create"
      close={close}
      onSubmit={() => client.createStore({ name, ...settingsOf(draft) })}
    >
      <Field label="Name" value={name} setValue={setName} required placeholder="sessions" />
      <SettingsFields draft={draft} setDraft={setDraft} />
    </Confirmation>
  )
}

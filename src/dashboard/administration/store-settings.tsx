// The form fields for a store's settings, and the dialogs that create a store or change its settings.

import { useState } from 'preact/hooks'
import type { SettingsDescription } from '../../protocol/settings.ts'
import { formatSize, parseSize } from '../../protocol/size.ts'
import { type NewStore, type StoreDescription, TrivetError } from '../../sdk/index.ts'
import { Confirmation } from '../confirmation.tsx'
import { requireUnchanged } from '../dialog.tsx'
import { DurationField, Field } from '../field.tsx'
import { Checkbox } from '../keys/history/undo-dialog.tsx'
import { useSession } from '../session.ts'
import { QuotaFields, sizeValidation } from './quota-fields.tsx'

/** The text of each settings field. An empty text turns the setting off. */
type SettingsDraft = Readonly<Record<keyof SettingsDescription | 'maxValueBytes', string>>

function draftOf({
  ttl = '',
  history = '',
  historyBytes,
  maxBytes,
  maxKeys,
  maxValueBytes,
}: Partial<StoreDescription>): SettingsDraft {
  const sizeText = (bytes: number | undefined) => (bytes === undefined ? '' : formatSize(bytes))
  return {
    ttl,
    history,
    historyBytes: sizeText(historyBytes),
    maxBytes: sizeText(maxBytes),
    maxKeys: String(maxKeys ?? ''),
    maxValueBytes: sizeText(maxValueBytes),
  }
}

function settingsOf({
  ttl,
  history,
  historyBytes,
  maxBytes,
  maxKeys,
  maxValueBytes,
}: SettingsDraft): Omit<NewStore, 'name'> {
  const parseCount = (text: string) => (text === '' ? undefined : (parseSize(text) ?? Number.NaN))
  return {
    ttl: ttl || undefined,
    history: history || undefined,
    historyBytes: parseCount(historyBytes),
    maxBytes: parseCount(maxBytes),
    maxKeys: parseCount(maxKeys),
    maxValueBytes: parseCount(maxValueBytes),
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
      <Field
        label="Max value size"
        {...fieldPropsOf('maxValueBytes')}
        {...sizeValidation}
        placeholder="the cluster's limit; or 64KiB, 1MiB"
      />
    </>
  )
}

export function DroppedStoreWarning() {
  return (
    <p class="warning" role="status">
      This store has been dropped.
    </p>
  )
}

export function SettingsDialog({
  store,
  isDropped,
  close,
}: {
  readonly store: StoreDescription
  readonly isDropped: boolean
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
      canSubmit={editedSettingNames.length > 0 && !isDropped}
      close={close}
      onSubmit={save}
    >
      <SettingsFields draft={draft} setDraft={setDraft} />
      <p>
        A shorter or smaller history deletes old versions for good. A lower quota deletes nothing. The max
        value size can only rise.
      </p>
      {isDropped && <DroppedStoreWarning />}
    </Confirmation>
  )
}

export function NewStoreDialog({ close }: { readonly close: () => void }) {
  const { client } = useSession()
  const [name, setName] = useState('')
  const [draft, setDraft] = useState(draftOf({}))
  // The choice appears only after a refusal, whose message lists the tokens, and counts only for that name.
  const [oldGrants, setOldGrants] = useState<{ readonly name: string; readonly areKept: boolean }>()
  const hasOldGrants = oldGrants?.name === name
  const create = async (): Promise<void> => {
    try {
      await client.createStore({ name, ...settingsOf(draft), keepGrants: hasOldGrants && oldGrants.areKept })
    } catch (error) {
      if (error instanceof TrivetError && error.field === 'keepGrants') setOldGrants({ name, areKept: false })
      throw error
    }
  }
  return (
    <Confirmation
      title="New store"
      submitLabel="Create"
      close={close}
      onSubmit={create}
      belowFailure={
        hasOldGrants && (
          <Checkbox
            label="Keep the grants, so that these tokens open the new store"
            value={oldGrants.areKept}
            setValue={(areKept) => setOldGrants({ name, areKept })}
          />
        )
      }
    >
      <Field label="Name" value={name} setValue={setName} required placeholder="sessions" />
      <SettingsFields draft={draft} setDraft={setDraft} />
    </Confirmation>
  )
}

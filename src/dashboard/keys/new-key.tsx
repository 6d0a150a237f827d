// The form that creates a key, if no key with that name exists.

import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { ChoiceButtons } from '../choice.tsx'
import { Failure } from '../failure.tsx'
import { DurationField, Field } from '../field.tsx'
import { errorMessage } from '../format.ts'
import { grantLabel, keyLabel } from '../key-label.ts'
import { isSameRoot, type KeyTreeRoot } from '../roots.ts'
import { useSession } from '../session.ts'
import { useUnsavedEdit } from '../unsaved-edit.ts'
import { Code } from './code/code.tsx'
import { useConditionalSave } from './conditional-save.ts'
import { jsonError } from './draft.ts'
import type { KeySelection } from './key-tree.ts'
import { readValueFile } from './value-file.ts'

type ValueType = 'json' | 'text' | 'file'

const typeNames: Readonly<Record<ValueType, string>> = { json: 'JSON', text: 'Text', file: 'File' }

export function NewKey({
  roots,
  initialLocation,
  close,
  onCreated,
}: {
  readonly roots: readonly KeyTreeRoot[]
  readonly initialLocation: KeySelection
  readonly close: () => void
  readonly onCreated: (selected: KeySelection) => void
}) {
  const { clusterPoller } = useSession()
  const saveValue = useConditionalSave()
  const [root, setRoot] = useState(initialLocation.root)
  const [key, setKey] = useState(initialLocation.prefix)
  const [type, setType] = useState<ValueType>('json')
  const [text, setText] = useState('')
  const [file, setFile] = useState<File>()
  const [ttl, setTtl] = useState('')
  const [failure, setFailure] = useState<string>()
  const [state, setState] = useState<'editing' | 'saving' | 'done'>('editing')
  useUnsavedEdit(state !== 'done' && (text !== '' || file !== undefined), () => {
    setText('')
    setFile(undefined)
  })
  const keyInput = useRef<HTMLInputElement>(null)
  useLayoutEffect(() => {
    keyInput.current?.focus()
    // The user continues after the folder's prefix.
    keyInput.current?.setSelectionRange(key.length, key.length)
  }, [])

  const chooseType = (newType: ValueType): void => {
    // The file input is empty whenever it appears.
    if (newType !== type) setFile(undefined)
    setType(newType)
  }
  const readValue = async () => {
    if (type === 'file') {
      if (file === undefined) throw new Error('Choose a file first.')
      const contentType = file.type === '' ? 'application/octet-stream' : file.type
      return { value: await readValueFile(file, root.maxValueBytes), contentType }
    }
    const error = type === 'json' ? jsonError(text) : undefined
    if (error !== undefined) throw new Error(`The value must be valid JSON, or of the type Text: ${error}`)
    return { value: text, contentType: type === 'json' ? 'application/json' : 'text/plain; charset=utf-8' }
  }
  const save = async (): Promise<void> => {
    setState('saving')
    setFailure(undefined)
    try {
      const target = { store: root.store, key, ttl: ttl || undefined, seenRevision: undefined }
      const conflict = await saveValue({ ...target, ...(await readValue()) })
      if (conflict !== undefined) {
        keyInput.current?.focus()
        throw new Error(`The key ${keyLabel(key)} already exists. ${conflict.outcomeText}`)
      }
      setState('done')
      clusterPoller.refresh()
      onCreated({ root, prefix: root.prefix, key })
    } catch (error) {
      setState('editing')
      setFailure(errorMessage(error))
    }
  }
  return (
    <form
      class="editor"
      aria-busy={state === 'saving'}
      onSubmit={(event) => {
        event.preventDefault()
        void save()
      }}
    >
      <h1>New key</h1>
      {roots.length > 1 && (
        <label>
          Store
          <select
            value={roots.findIndex((candidateRoot) => isSameRoot(candidateRoot, root))}
            onChange={({ currentTarget }) => {
              const selectedRoot = roots[Number(currentTarget.value)] ?? root
              setRoot(selectedRoot)
              if (!key.startsWith(selectedRoot.prefix)) setKey(selectedRoot.prefix)
            }}
          >
            {roots.map(({ store, prefix }, index) => (
              <option key={`${store}/${prefix}`} value={index}>
                {grantLabel({ store, prefix })}
              </option>
            ))}
          </select>
        </label>
      )}
      <Field label="Key" value={key} setValue={setKey} inputRef={keyInput} required />
      <ChoiceButtons label="Type" optionLabels={typeNames} selected={type} onSelect={chooseType} />
      {type === 'file' ? (
        <label>
          File
          <input type="file" onChange={({ currentTarget }) => setFile(currentTarget.files?.[0])} />
        </label>
      ) : (
        <Code text={text} isJson={type === 'json'} onInput={setText} isSaving={state !== 'editing'} />
      )}
      <DurationField label="TTL" value={ttl} setValue={setTtl} emptyValueHint="store default" mayBeNone />
      <Failure reason={failure} />
      <p class="buttons">
        <button type="submit" class="main" disabled={state !== 'editing'}>
          Create
        </button>
        <button type="button" disabled={state !== 'editing'} onClick={close}>
          Cancel
        </button>
      </p>
    </form>
  )
}

// The dialog that reverts the keys under a prefix to an earlier revision or time.

import { useState } from 'preact/hooks'
import { Field } from '../../field.tsx'
import { useSession } from '../../session.ts'
import { Checkbox, UndoDialog } from './undo-dialog.tsx'

export type RevertFields = { readonly prefix: string; readonly to: string; readonly by: string }

/** Accepts a revision or a local time as the dashboard shows them, because users paste them from the history. */
function pointOf(text: string): string {
  if (/^\d{1,3}(,\d{3})+$/.test(text)) return text.replaceAll(',', '')
  const time = new Date(text.replace(' ', 'T'))
  return /^\d{4}-/.test(text) && time.toLocaleString('sv') === text ? time.toISOString() : text
}

export function RevertDialog({
  store,
  initialFields,
  ...dialogProps
}: {
  readonly store: string
  readonly initialFields: RevertFields
  readonly close: () => void
}) {
  const { revertClient: client, me } = useSession()
  const [prefix, setPrefix] = useState(initialFields.prefix)
  const [to, setTo] = useState(initialFields.to)
  const [by, setBy] = useState(initialFields.by)
  const [independentKeys, setIndependentKeys] = useState(false)
  const selection = {
    prefix,
    all: prefix === '',
    independentKeys,
    ...(by.trim() !== '' && { by: by.trim() }),
  }
  return (
    <UndoDialog
      {...dialogProps}
      title={`Revert keys in ${store}`}
      submitLabel="Revert"
      makePlan={(options) => client.store(store).revert({ ...options, ...selection, to: pointOf(to.trim()) })}
      execute={(options, plan) =>
        client.store(store).revert({ ...options, ...selection, to: plan.to, asOf: plan.asOf })
      }
      describeNextStep={({ asOf }) =>
        `To undo this revert, revert the changes by ${me.principal.name} to revision ${asOf}.`
      }
    >
      <Field label="Prefix" value={prefix} setValue={setPrefix} placeholder="the whole store" />
      <Field
        label="Back to revision or time"
        value={to}
        setValue={setTo}
        required
        placeholder="4711, 30m or 2027-01-31 12:00:00"
      />
      {to !== '' && to === initialFields.to && (
        <p class="quiet">
          This undoes the row that you chose and later changes, but no earlier ones. To undo all writes of a
          script, choose its oldest row, or enter a time before it began, such as 30m.
        </p>
      )}
      <Field
        label="Only changes by the token"
        value={by}
        setValue={setBy}
        placeholder="any, or rule:subject"
      />
      <Checkbox
        label="Revert each key by itself, even if that undoes half a transaction"
        value={independentKeys}
        setValue={setIndependentKeys}
      />
    </UndoDialog>
  )
}

// A labelled single-line text input for forms.

import type { Ref } from 'preact'
import { durationPattern } from '../protocol/duration.ts'

type FieldProps = {
  readonly label: string
  readonly value: string
  readonly setValue: (value: string) => void
  readonly placeholder?: string
  readonly required?: boolean
  /**
   * A regular expression that the whole text must match. Otherwise the browser does not submit the form, and
   * shows `title`.
   */
  readonly pattern?: string
  readonly title?: string
  readonly inputRef?: Ref<HTMLInputElement>
}

export function Field({ label, setValue, inputRef = null, ...inputProps }: FieldProps) {
  return (
    <label>
      {label}
      <input
        {...inputProps}
        ref={inputRef}
        autocomplete="off"
        spellcheck={false}
        onInput={({ currentTarget }) => setValue(currentTarget.value)}
      />
    </label>
  )
}

/** A field for a duration like `24h`. */
export function DurationField({
  emptyValueHint,
  mayBeNone = false,
  setValue,
  ...fieldProps
}: Pick<FieldProps, 'label' | 'value' | 'setValue'> & {
  /** The placeholder that explains what an empty field means. */
  readonly emptyValueHint: string
  /** Whether the field also accepts `none`, which means no expiry. */
  readonly mayBeNone?: boolean
}) {
  return (
    <Field
      {...fieldProps}
      setValue={(text) => setValue(text.trim())}
      placeholder={`${emptyValueHint}; or 15m, 24h, 7d${mayBeNone ? ', none' : ''}`}
      pattern={`${durationPattern}${mayBeNone ? '|none' : ''}`}
      title="A number and a unit, such as 90s, 24h or 1h30m"
    />
  )
}

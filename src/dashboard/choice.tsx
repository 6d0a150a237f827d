// A row of buttons that selects one of a few options.

export function Choice<Name extends string>({
  label,
  labels,
  selected,
  onSelect,
}: {
  readonly label: string
  /** The labels of the options. */
  readonly labels: Readonly<Partial<Record<Name, string>>>
  readonly selected: Name
  readonly onSelect: (name: Name) => void
}) {
  return (
    <fieldset class="choice">
      <legend class="unseen">{label}</legend>
      {(Object.keys(labels) as Name[]).map((name) => (
        <button key={name} type="button" aria-pressed={name === selected} onClick={() => onSelect(name)}>
          {labels[name]}
        </button>
      ))}
    </fieldset>
  )
}

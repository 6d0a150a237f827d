// A row of buttons that selects one of a few options.

export function ChoiceButtons<Name extends string>({
  label,
  optionLabels,
  selected,
  onSelect,
}: {
  readonly label: string
  /** The labels of the options. */
  readonly optionLabels: Readonly<Partial<Record<Name, string>>>
  readonly selected: Name
  readonly onSelect: (name: Name) => void
}) {
  return (
    <fieldset class="choice">
      <legend class="unseen">{label}</legend>
      {(Object.keys(optionLabels) as Name[]).map((name) => (
        <button key={name} type="button" aria-pressed={name === selected} onClick={() => onSelect(name)}>
          {optionLabels[name]}
        </button>
      ))}
    </fieldset>
  )
}

// Shows a key in a row of fixed height. A long key loses its middle, because similar keys differ at the end.

import { keyLabel } from '../key-label.ts'

const tailLength = 12

export function OneLineKey({ name, wholeKey = name }: { readonly name: string; readonly wholeKey?: string }) {
  const characters = [...keyLabel(name)]
  if (characters.length <= tailLength + 8)
    return (
      <span class="name" title={keyLabel(wholeKey)}>
        {characters.join('')}
      </span>
    )
  return (
    <span class="name split" title={keyLabel(wholeKey)}>
      <span>{characters.slice(0, -tailLength).join('')}</span>
      <span>{characters.slice(-tailLength).join('')}</span>
    </span>
  )
}

// Shows examples of the shell commands for a page, for users who want to learn them or write a script.

import { curlLine } from './command-lines.ts'
import { CopyButton } from './copy-button.tsx'
import { baseUrl } from './route.ts'

export function curl(path: string, ...options: readonly string[]): string {
  return curlLine(baseUrl + path, ...options)
}

export function Commands({ lines }: { readonly lines: readonly string[] }) {
  return (
    <details class="commands">
      <summary>Example commands</summary>
      {lines.map((line) => (
        <CopyableText key={line} text={line} />
      ))}
    </details>
  )
}

/** Shows a text with a button that copies it. */
export function CopyableText({ text }: { readonly text: string }) {
  return (
    <p class="copied">
      <code>{text}</code>
      <CopyButton text={text} />
    </p>
  )
}

// Shows the shell commands that do the same as a page, for users who want to learn them or write a script.

import { CopyButton } from './copy-button.tsx'
import { baseUrl } from './route.ts'

/** The text as one word of any POSIX shell, and of fish. */
export function word(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`
}

/** A command that reads the token from the environment, so that no shell history contains it. */
export function curl(path: string, ...options: readonly string[]): string {
  const url = word(`${baseUrl}${path}`)
  return ['curl -H "Authorization: Bearer $TRIVET_TOKEN"', ...options, url].join(' ')
}

export function Commands({ lines }: { readonly lines: readonly string[] }) {
  return (
    <details class="commands">
      <summary>Equivalent commands</summary>
      {lines.map((line) => (
        <Copied key={line} text={line} />
      ))}
    </details>
  )
}

/** A text with a button that copies it. */
export function Copied({ text }: { readonly text: string }) {
  return (
    <p class="copied">
      <code>{text}</code>
      <CopyButton text={text} />
    </p>
  )
}

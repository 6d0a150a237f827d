// Builds the shell commands that have a key or a prefix. Whatever these contain, they stay text: no flag, no other URL, no command.

import { shellWord } from '../protocol/shell-word.ts'
import { keyPath, queryString, storePath } from '../sdk/transport/paths.ts'

type Place = { readonly baseUrl: string; readonly store: string; readonly hasHistory?: boolean }

/** A command that reads the token from the environment, so that no shell history contains it. */
export function curlLine(url: string, ...options: readonly string[]): string {
  return ['curl -H "Authorization: Bearer $TRIVET_TOKEN"', ...options, shellWord(url)].join(' ')
}

export function keyCommands({ baseUrl, store, hasHistory }: Place, key: string): readonly string[] {
  const verbs = hasHistory ? ['get', 'history'] : ['get']
  const path = keyPath(store, key)
  const batch = JSON.stringify({ operations: [{ op: 'get', store, key }] })
  return [
    ...trivetLines(
      key,
      verbs.map((verb) => `${verb} --store ${store} -- ${shellWord(key)}`),
    ),
    // Curl would resolve `..` in a path, and so ask another route.
    path === undefined
      ? curlLine(`${baseUrl}/v1/batch`, `-H 'Content-Type: application/json' -d ${shellWord(batch)}`)
      : curlLine(baseUrl + path),
  ]
}

export function folderCommands(
  { baseUrl, store, hasHistory, mayWrite }: Place & { readonly mayWrite: boolean },
  prefix: string,
): readonly string[] {
  const url = `${baseUrl}${storePath(store)}/keys${queryString({ prefix: prefix || undefined })}`
  const keys = `--store ${store}${prefixFlag(prefix)}`
  const past = [`history ${keys}`, `revert ${keys}${prefix === '' ? ' --all' : ''} --to 30m --dry-run`]
  return [
    ...trivetLines(prefix, [`keys ${keys}`]),
    curlLine(url),
    ...(mayWrite && prefix !== '' ? [curlLine(url, '-X DELETE')] : []),
    ...trivetLines(prefix, hasHistory ? past : []),
  ]
}

export function watchCommands({ baseUrl, store }: Place, prefix: string): readonly string[] {
  const query = queryString({ values: 'true', prefix: prefix || undefined })
  return [
    ...trivetLines(prefix, [`watch --store ${store}${prefixFlag(prefix)}`]),
    curlLine(`${baseUrl}${storePath(store)}/watch${query}`, '-N'),
  ]
}

/** None for a name with a null character, because a shell would drop it and so name another key. */
function trivetLines(name: string, lines: readonly string[]): readonly string[] {
  return name.includes('\0') ? [] : lines.map((line) => `trivet ${line}`)
}

function prefixFlag(prefix: string): string {
  if (prefix === '') return ''
  // As a word of its own, `--version` would be a flag even here.
  return ` --prefix${prefix.startsWith('-') ? '=' : ' '}${shellWord(prefix)}`
}

// Builds example shell commands that contain a key or a prefix. The key is always escaped, so that it cannot
// turn into a flag, another URL or a shell command.

import { shellWord } from '../protocol/shell-word.ts'
import { keyPath, queryString, storePath } from '../sdk/transport/paths.ts'

type CommandContext = { readonly baseUrl: string; readonly store: string; readonly hasHistory?: boolean }

/**
 * Builds a curl command. It reads the token from an environment variable, so that the token stays out of the
 * shell history.
 */
export function curlLine(url: string, ...options: readonly string[]): string {
  return ['curl -H "Authorization: Bearer $TRIVET_TOKEN"', ...options, shellWord(url)].join(' ')
}

export function keyCommands({ baseUrl, store, hasHistory }: CommandContext, key: string): readonly string[] {
  const subcommands = hasHistory ? ['get', 'history'] : ['get']
  const path = keyPath(store, key)
  const batchBody = JSON.stringify({ operations: [{ op: 'get', store, key }] })
  return [
    ...trivetLines(
      key,
      subcommands.map((subcommand) => `${subcommand} --store ${store} -- ${shellWord(key)}`),
    ),
    // Some keys cannot be put into a URL path. For example, curl would resolve a segment `..`, and so request
    // another route. The example reads such a key with a batch request, which has the key in its body.
    path === undefined
      ? curlLine(`${baseUrl}/v1/batch`, `-H 'Content-Type: application/json' -d ${shellWord(batchBody)}`)
      : curlLine(baseUrl + path),
  ]
}

export function folderCommands(
  { baseUrl, store, hasHistory, mayWrite }: CommandContext & { readonly mayWrite: boolean },
  prefix: string,
): readonly string[] {
  const url = `${baseUrl}${storePath(store)}/keys${queryString({ prefix: prefix || undefined })}`
  const storeAndPrefixFlags = `--store ${store}${prefixFlag(prefix)}`
  const historyCommands = [
    `history ${storeAndPrefixFlags}`,
    `revert ${storeAndPrefixFlags}${prefix === '' ? ' --all' : ''} --to 30m --dry-run`,
  ]
  return [
    ...trivetLines(prefix, [`keys ${storeAndPrefixFlags}`]),
    curlLine(url),
    ...(mayWrite && prefix !== '' ? [curlLine(url, '-X DELETE')] : []),
    ...trivetLines(prefix, hasHistory ? historyCommands : []),
  ]
}

export function watchCommands({ baseUrl, store }: CommandContext, prefix: string): readonly string[] {
  const query = queryString({ values: 'true', prefix: prefix || undefined })
  return [
    ...trivetLines(prefix, [`watch --store ${store}${prefixFlag(prefix)}`]),
    curlLine(`${baseUrl}${storePath(store)}/watch${query}`, '-N'),
  ]
}

/**
 * Prefixes each line with `trivet`. Returns no lines if the key or prefix contains a null character. A shell
 * would drop that character, so the command would act on another key.
 */
function trivetLines(keyOrPrefix: string, lines: readonly string[]): readonly string[] {
  return keyOrPrefix.includes('\0') ? [] : lines.map((line) => `trivet ${line}`)
}

function prefixFlag(prefix: string): string {
  if (prefix === '') return ''
  // A prefix that starts with a dash is attached with `=`, because a separate word such as `--version` would
  // be parsed as a flag.
  return ` --prefix${prefix.startsWith('-') ? '=' : ' '}${shellWord(prefix)}`
}

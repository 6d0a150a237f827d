// Lines for people to paste into a shell.

import { isAbsolute, relative, sep } from 'node:path'
import { shellWord } from '../protocol/shell-word.ts'

/** A path as a user would type it here: relative if it is below the working directory. */
export function shortPath(path: string): string {
  if (!isAbsolute(path)) return path
  const short = relative(process.cwd(), path)
  return short === '' || short.startsWith('..') ? path : `.${sep}${short}`
}

/** A shell expression that reads the token from its file, so that no shell history contains the token. */
export function tokenFrom(path: string): string {
  return `$(cat ${shellWord(path)})`
}

/** Three commands with curl: write through one node, read through another, and show the cluster through a third. */
export function curlLines(urls: readonly string[], tokenPath: string): readonly string[] {
  const at = (index: number): string => urls[index % urls.length] ?? ''
  const authorization = `-H "Authorization: Bearer ${tokenFrom(tokenPath)}"`
  const key = '/v1/stores/default/keys/greeting'
  // `-w` adds a newline, because bodies have none and the answers would run into each other.
  const curl = "curl -w '\\n'"
  return [
    `${curl} -X PUT ${authorization} -H 'Content-Type: text/plain' --data-binary 'hello' ${at(0)}${key}`,
    `${curl} ${authorization} ${at(1)}${key}`,
    `${curl} ${authorization} ${at(2)}/v1/cluster`,
  ]
}

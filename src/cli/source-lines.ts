// Makes stack traces of the bundled program name source files.
//
// Node can do that itself, but then it parses all source maps at every start and keeps them in memory. Here a map is read only
// when a stack trace that needs it is printed.

import { readFileSync } from 'node:fs'
import { SourceMap } from 'node:module'

const dist = new URL('..', import.meta.url).href

/** What follows `dist` in a stack frame. */
const position = /^([\w/-]+\.js):(\d+):\d+/

const maps = new Map<string, SourceMap>()

/** Replaces each position in the bundle, anywhere in the text, by one such as `src/raft/raft.ts:12`. */
export function withSourceLines(text: string): string {
  if (!text.includes(dist)) return text
  const [before = '', ...frames] = text.split(dist)
  return before + frames.map(translate).join('')
}

function translate(frame: string): string {
  const [whole, file, line] = position.exec(frame) ?? []
  if (whole === undefined || file === undefined) return dist + frame
  const entry = mapOf(file)?.findEntry(Number(line) - 1, 0)
  if (entry === undefined || !('originalSource' in entry)) return dist + frame
  const source = entry.originalSource.replace(/^(\.\.\/)+/, '')
  return `${source}:${entry.originalLine + 1}${frame.slice(whole.length)}`
}

function mapOf(file: string): SourceMap | undefined {
  const url = new URL(`${dist}${file}.map`)
  try {
    if (!maps.has(file)) maps.set(file, new SourceMap(JSON.parse(readFileSync(url, 'utf8'))))
  } catch {
    // The map is missing, or the error that is being reported is a lack of file descriptors. The frame then stays as it is.
    return undefined
  }
  return maps.get(file)
}

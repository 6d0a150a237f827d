// Rewrites the stack traces of the bundled executable to name source files.
//
// Node can do that itself, but it would parse all source maps at every start and keep them in memory. This
// module reads a map only when it prints a stack trace that needs the map.

import { readFileSync } from 'node:fs'
import { SourceMap } from 'node:module'

const distUrl = new URL('..', import.meta.url).href

/** Matches the file, line and column of a stack frame, after the URL of the `dist` directory. */
const positionPattern = /^([\w/-]+\.js):(\d+):\d+/

const sourceMaps = new Map<string, SourceMap>()

/** Replaces each bundle position in a text with its source position, such as `src/raft/raft.ts:12`. */
export function withSourceLines(text: string): string {
  if (!text.includes(distUrl)) return text
  const [textBeforeFrames = '', ...frames] = text.split(distUrl)
  return textBeforeFrames + frames.map(translateFrame).join('')
}

function translateFrame(frame: string): string {
  const [positionText, file, line] = positionPattern.exec(frame) ?? []
  if (positionText === undefined || file === undefined) return distUrl + frame
  const mapping = sourceMapOf(file)?.findEntry(Number(line) - 1, 0)
  if (mapping === undefined || !('originalSource' in mapping)) return distUrl + frame
  const source = mapping.originalSource.replace(/^(\.\.\/)+/, '')
  return `${source}:${mapping.originalLine + 1}${frame.slice(positionText.length)}`
}

function sourceMapOf(file: string): SourceMap | undefined {
  const url = new URL(`${distUrl}${file}.map`)
  try {
    if (!sourceMaps.has(file)) sourceMaps.set(file, new SourceMap(JSON.parse(readFileSync(url, 'utf8'))))
  } catch {
    // The map is missing, or the process has run out of file descriptors. The frame then stays unchanged.
    return undefined
  }
  return sourceMaps.get(file)
}

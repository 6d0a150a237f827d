// Turns a directory or a file into the values that `trivet apply` writes.

import { isUtf8 } from 'node:buffer'
import { stat } from 'node:fs/promises'
import { basename } from 'node:path'
import { textOf } from '../../node/config/text-bytes.ts'
import { defaultContentType } from '../../protocol/rest.ts'
import { jsonType } from '../../sdk/operations.ts'
import { openInput } from '../input.ts'
import { bytesText } from '../progress-bar.ts'
import { readDirectory, sourceLimits } from './directory.ts'
import { dotenvFields } from './dotenv.ts'
import { type Fields, LineError } from './fields.ts'
import type { Format } from './flags.ts'
import { jsonFields } from './json.ts'
import { tomlFields } from './toml.ts'
import { yamlFields } from './yaml.ts'

export type Content = { readonly value: Buffer; readonly contentType: string }

/** The values by their names, which are the keys without the prefix. */
export type Source = ReadonlyMap<string, Content>

const textType = 'text/plain; charset=utf-8'

const readers: Readonly<Record<Format, { readonly names: RegExp; readonly read: (text: string) => Fields }>> =
  {
    yaml: { names: /\.ya?ml$/i, read: yamlFields },
    json: { names: /\.json$/i, read: jsonFields },
    toml: { names: /\.toml$/i, read: tomlFields },
    env: { names: /\.env$|^\.env\./i, read: dotenvFields },
  }

/** `path` may be `-` for standard input. Rejects with one sentence that names the file, and the line if there is one. */
export async function readSource(path: string, format?: Format): Promise<Source> {
  if (format === undefined && path !== '-' && (await stat(path)).isDirectory()) {
    const files = await readDirectory(path)
    return new Map(Array.from(files, ([name, value]) => [name, { value, contentType: typeOf(name, value) }]))
  }
  const reader = format
    ? readers[format]
    : Object.values(readers).find(({ names }) => names.test(basename(path)))
  if (reader === undefined)
    throw new Error(`The name ${path} does not tell the format: pass --format yaml, json, toml or env.`)
  const bytes = await readBounded(path)
  const contentOf = (field: unknown): Content =>
    reader === readers.env
      ? { value: Buffer.from(String(field)), contentType: textType }
      : { value: Buffer.from(JSON.stringify(field)), contentType: jsonType }
  return parseFile(
    path,
    bytes,
    (text) => new Map(Array.from(reader.read(text), ([name, field]) => [name, contentOf(field)])),
  )
}

/** Calls `parse` with the text of a file, and puts the path into its errors. */
export function parseFile<Result>(path: string, bytes: Buffer, parse: (text: string) => Result): Result {
  const text = textOf(bytes)
  if (text === undefined || text.includes('\0'))
    throw new Error(`${path} is not valid UTF-8 text: save it as UTF-8.`)
  // So that a checkout on Windows gives the same values.
  const unified = text.replace(/\r\n?/g, '\n')
  try {
    return parse(unified)
  } catch (error) {
    if (error instanceof LineError) {
      const hint = hintFor(unified.split('\n', error.line).at(-1) ?? '')
      throw new Error(`${path}, line ${error.line}: ${error.message}${hint}.`)
    }
    if (error instanceof RangeError) throw new Error(`${path} is nested too deeply, or expands to too much.`)
    throw error
  }
}

/** Names what pasting and merging leave behind, because no parser does. */
function hintFor(line: string): string {
  if (line.startsWith('```')) return '; remove the fences of Markdown'
  if (/^([<=>])\1{6}/.test(line)) return '; resolve the merge conflict'
  return /[\u00a0\u202f]/.test(line) ? '; the line has a no-break space, so replace it with a plain one' : ''
}

async function readBounded(path: string): Promise<Buffer> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of (await openInput(path)).read()) {
    bytes += chunk.length
    if (bytes > sourceLimits.bytes)
      throw new Error(`${path} must have at most ${bytesText(sourceLimits.bytes)}.`)
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}

function typeOf(name: string, value: Buffer): string {
  if (!isUtf8(value) || value.includes(0)) return defaultContentType
  return readers.json.names.test(name) ? jsonType : textType
}

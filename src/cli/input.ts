// Reads the input that a file argument names: a regular file, a pipe, or standard input for `-`.

import { createReadStream, type Stats } from 'node:fs'
import { stat } from 'node:fs/promises'
import { buffer } from 'node:stream/consumers'

import { decodeText } from '../node/config/text-bytes.ts'
import { hasCode } from '../store/disk/disk.ts'

export type Input = {
  readonly path: string
  /**
   * The file's size and times. Set only for a regular file, which unlike a pipe can be read more than once.
   */
  readonly regularFileStats: Stats | undefined
  readonly read: () => AsyncIterable<Buffer>
}

let usedStdin: NodeJS.ReadStream | undefined

/**
 * Whether a path names an open file descriptor, such as `/dev/fd/3` or `/dev/stdin`. Callers treat such a
 * path as a pipe, because no file can be created next to it.
 */
export function isDescriptorPath(path: string): boolean {
  return /^\/(dev\/(fd\/\d+|std(in|out|err))|proc\/[^/]+\/fd\/\d+)$/.test(path)
}

export async function openInput(path: string): Promise<Input> {
  // Read /dev/stdin through `process.stdin` instead of opening the path. Opening fails if standard input is a
  // socket, as it is under systemd or a parent Node process.
  if (path === '-' || path === '/dev/stdin') {
    if (usedStdin === process.stdin)
      throw new Error('Only one argument can read standard input: use a file for the other.')
    usedStdin = process.stdin
    return { path, regularFileStats: undefined, read: () => process.stdin }
  }
  const stats = await stat(path)
  if (stats.isDirectory()) throw new Error(`${path} must be a file, but it is a directory.`)
  const isRegularFile = stats.isFile() && !isDescriptorPath(path)
  return { path, regularFileStats: isRegularFile ? stats : undefined, read: () => createReadStream(path) }
}

export async function readBytes(path: string): Promise<Buffer> {
  return buffer((await openInput(path)).read())
}

/** Like `readBytes`, but stops reading and returns undefined once the input has more than `maxBytes`. */
export async function readAtMost(path: string, maxBytes: number): Promise<Buffer | undefined> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of (await openInput(path)).read()) {
    bytes += chunk.length
    if (bytes > maxBytes) return undefined
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}

/** The text of a file; undefined when the file does not exist. Rejects when it is unreadable or not text. */
export async function readIfExists(path: string): Promise<string | undefined> {
  const bytes = await readBytes(path).catch((error: unknown) => {
    if (hasCode(error, 'ENOENT')) return undefined
    throw error
  })
  if (bytes === undefined) return undefined
  const text = decodeText(bytes)
  if (text === undefined) throw new Error(`${path} is not valid UTF-8: save it as UTF-8.`)
  return text
}

/**
 * Reads the first items of a stream without consuming them. It reads until `isEnough` accepts an item, or the
 * stream ends. `peekedItems` has the items that were read, and `wholeStream` yields all items from the start.
 */
export async function peek<T>(
  stream: AsyncIterable<T>,
  isEnough: (item: T) => boolean,
): Promise<{ readonly peekedItems: readonly T[]; readonly wholeStream: AsyncIterable<T> }> {
  const iterator = stream[Symbol.asyncIterator]()
  const peekedItems: T[] = []
  for (let next = await iterator.next(); next.done !== true; next = await iterator.next()) {
    peekedItems.push(next.value)
    if (isEnough(next.value)) break
  }
  async function* allItems(): AsyncGenerator<T> {
    try {
      yield* peekedItems
      yield* { [Symbol.asyncIterator]: () => iterator }
    } finally {
      await iterator.return?.()
    }
  }
  return { peekedItems, wholeStream: allItems() }
}

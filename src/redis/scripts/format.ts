// Encodes Redis commands as a script for the service, and encodes the script's replies. Both are sent between
// threads and nodes as lists of byte strings.

import { randomInt } from 'node:crypto'
import type { Command } from '../commands/command.ts'
import type { Args } from '../resp/command-reader.ts'
import { RedisError } from '../resp/errors.ts'
import type { RedisReply, RespVersion } from '../resp/reply.ts'

/**
 * The name and version of this script format. The leader evaluates only scripts of its own version. Increase
 * the version when the format changes, when a command is added, or when the meaning of a command changes.
 */
export const scriptLanguage = 'redis/1'

export type ScriptOptions = {
  readonly respVersion: RespVersion
  readonly database: number
  /**
   * The sources of the Lua scripts, by SHA-1. Every encoded command refers to its Lua script by SHA-1, even
   * `EVAL` and `SCRIPT LOAD`.
   */
  readonly luaScripts: ReadonlyMap<string, Buffer>
  /**
   * Set if the script combines the requests of several clients. If such a script is aborted, the caller runs
   * each request again separately.
   */
  readonly isCombined?: boolean
}

/**
 * A decoded script. The commands between `MULTI` and `EXEC` share one revision. Each command gets its own
 * reply, and `MULTI` and `EXEC` get empty replies. `commands` can be iterated only once.
 */
export type RedisScript = ScriptOptions & { readonly seed: number; readonly commands: Iterable<Args> }

type ByteStringLists = readonly (readonly Uint8Array[])[]

/** Encodes one type byte, followed by the lists. Each list and each item is prefixed with its length. */
function pack(typeByte: number, lists: ByteStringLists): Buffer {
  let totalBytes = 1
  for (const list of lists) totalBytes = list.reduce((sum, { length }) => sum + 4 + length, totalBytes + 4)
  // Use `alloc`, which gives the buffer its own memory. A small buffer from `allocUnsafe` is a slice of
  // Node's shared pool, and sending it to another thread would copy the whole pool.
  const bytes = Buffer.alloc(totalBytes)
  let offset = bytes.writeUInt8(typeByte)
  for (const list of lists) {
    offset = bytes.writeUInt32LE(list.length, offset)
    for (const item of list) {
      bytes.set(item, bytes.writeUInt32LE(item.length, offset))
      offset += 4 + item.length
    }
  }
  return bytes
}

/** Decodes the lists lazily, so that the arguments of a long script are not all in memory at once. */
function* unpack({ buffer, byteOffset, length }: Uint8Array): Generator<Buffer[], undefined> {
  const bytes = Buffer.from(buffer, byteOffset, length)
  for (let offset = 1; offset < length;) {
    const list: Buffer[] = []
    const itemCount = bytes.readUInt32LE(offset)
    offset += 4
    while (list.length < itemCount) {
      const itemEnd = offset + 4 + bytes.readUInt32LE(offset)
      list.push(bytes.subarray(offset + 4, itemEnd))
      offset = itemEnd
    }
    yield list
  }
}

const scriptFlags = { slow: 1, resp3: 2, combined: 4 } as const

function hasFlag(code: Uint8Array, flag: number): boolean {
  return ((code[0] ?? 0) & flag) !== 0
}

export function encodeScript(commands: readonly Command[], options: ScriptOptions): Buffer {
  const { respVersion, database, luaScripts, isCombined } = options
  const typeByte =
    (commands.some(({ spec }) => spec.isSlow) ? scriptFlags.slow : 0) |
    (respVersion === 3 ? scriptFlags.resp3 : 0) |
    (isCombined ? scriptFlags.combined : 0)
  const header: Buffer[] = [Buffer.from(`${database} ${randomInt(2 ** 32)}`)]
  for (const [sha, source] of luaScripts) header.push(Buffer.from(sha), source)
  return pack(typeByte, [header, ...commands.map(({ args }) => args)])
}

export function decodeScript(code: Uint8Array): RedisScript {
  const commands = unpack(code)
  const header = commands.next().value ?? []
  const [database = 0, seed = 0] = String(header[0]).split(' ').map(Number)
  const luaScripts = new Map<string, Buffer>()
  for (const [at, source] of header.entries())
    if (at > 0 && at % 2 === 0) luaScripts.set(String(header[at - 1]), source)
  return {
    respVersion: hasFlag(code, scriptFlags.resp3) ? 3 : 2,
    database,
    seed,
    luaScripts,
    commands,
    isCombined: hasFlag(code, scriptFlags.combined),
  }
}

/** Whether an encoded script has a command that must run in a worker. */
export function hasSlowCommand(code: Uint8Array): boolean {
  return hasFlag(code, scriptFlags.slow)
}

const resultTypes = { replies: 0, aborted: 1 } as const

/** Encodes the result of a completed script. `replies` has one RESP reply for each command. */
export function encodeReplies(replies: readonly Uint8Array[]): Buffer {
  return pack(resultTypes.replies, [replies])
}

/** Encodes the result of a script that was aborted with this error reply and has changed nothing. */
export function encodeAbort(message: string): Buffer {
  return pack(resultTypes.aborted, [[Buffer.from(message)]])
}

/** Decodes the result of a script. Throws `RedisError` if the script was aborted. */
export function decodeReplies(result: Uint8Array): readonly RedisReply[] {
  const [items = []] = unpack(result)
  if (result[0] === resultTypes.aborted) throw new RedisError(String(items[0]))
  return items.map((encoded) => ({ encoded }))
}

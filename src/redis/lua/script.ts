// Handles the source of Lua scripts: parses the optional first line with flags, and caches sources for
// `EVALSHA`.

import { hash } from 'node:crypto'
import { unpooledCopy } from '../../runtime/bytes.ts'
import { RedisError } from '../resp/errors.ts'

export const maxLuaScriptBytes = 1024 * 1024
/** The size of one thread's script cache, in bytes, for all tokens together. */
const maxCacheBytes = 16 * 1024 * 1024
/** The approximate memory overhead of a cached script, in bytes, in addition to its source. */
const entryOverheadBytes = 1024
/** A token that has used no script for this long may have been revoked or rotated. */
const maxIdleMs = 3_600_000

const knownFlags = ['no-writes', 'allow-oom', 'allow-stale', 'no-cluster', 'allow-cross-slot-keys']

/**
 * Splits a script into its optional first line, such as `#!lua flags=no-writes`, and its body. The body keeps
 * the line break, so that Lua reports the original line numbers. Throws `RedisError` for an invalid first
 * line.
 */
export function parseLuaScript(source: Buffer): {
  readonly body: Buffer
  readonly declaredAccess?: 'read' | 'write'
} {
  if (source.toString('latin1', 0, 2) !== '#!') return { body: source }
  const firstLineEnd = source.indexOf('\n')
  if (firstLineEnd === -1) throw new RedisError('ERR Invalid script shebang')
  const [engine, ...options] = source.toString('utf8', 0, firstLineEnd).trim().split(/\s+/)
  if (engine !== '#!lua') throw new RedisError(`ERR Unexpected engine in script shebang: ${engine}`)
  const flags = options.flatMap((option) => {
    if (!option.startsWith('flags=')) throw new RedisError(`ERR Unknown lua shebang option: ${option}`)
    return option.slice('flags='.length).split(',')
  })
  const unknownFlag = flags.find((flag) => flag !== '' && !knownFlags.includes(flag))
  if (unknownFlag !== undefined) throw new RedisError(`ERR Unexpected flag in script shebang: ${unknownFlag}`)
  return {
    body: source.subarray(firstLineEnd),
    declaredAccess: flags.includes('no-writes') ? 'read' : 'write',
  }
}

/** The cached Lua scripts of one token, least recently used first. */
type LuaScriptsOfToken = { readonly sources: Map<string, Buffer>; bytes: number; usedAt: number }

/**
 * Caches the Lua scripts of each token on one thread. When the cache is full, it evicts scripts of the token
 * that uses the most bytes. While idle tokens use over half of the cache, it chooses only among them, because
 * old secrets would otherwise fill it for good.
 */
export class LuaScriptCache {
  readonly #scriptsByToken = new Map<string, LuaScriptsOfToken>()
  #totalBytes = 0

  get(tokenHash: string, sha: string): Buffer | undefined {
    const tokenScripts = this.#scriptsByToken.get(tokenHash)
    if (tokenScripts === undefined) return undefined
    tokenScripts.usedAt = performance.now()
    const { sources } = tokenScripts
    const source = sources.get(sha)
    if (source !== undefined && sources.delete(sha)) sources.set(sha, source)
    return source
  }

  /**
   * Caches a script, and returns its SHA-1. Throws `RedisError` if the script is too large or its first line
   * is invalid.
   */
  add(tokenHash: string, source: Buffer): string {
    if (source.length > maxLuaScriptBytes)
      throw new RedisError(`UNSUPPORTED A script must have at most ${maxLuaScriptBytes} bytes`)
    const sha = hash('sha1', source)
    if (this.get(tokenHash, sha) !== undefined) return sha
    parseLuaScript(source)
    const entryBytes = entryOverheadBytes + source.length
    const now = performance.now()
    while (this.#totalBytes + entryBytes > maxCacheBytes) this.#evictOneScript(now)
    const tokenScripts = this.#scriptsByToken.get(tokenHash) ?? { sources: new Map(), bytes: 0, usedAt: now }
    tokenScripts.sources.set(sha, unpooledCopy(source))
    tokenScripts.bytes += entryBytes
    this.#totalBytes += entryBytes
    this.#scriptsByToken.set(tokenHash, tokenScripts)
    return sha
  }

  delete(tokenHash: string, sha: string): void {
    const tokenScripts = this.#scriptsByToken.get(tokenHash)
    const source = tokenScripts?.sources.get(sha)
    if (tokenScripts === undefined || source === undefined) return
    tokenScripts.sources.delete(sha)
    tokenScripts.bytes -= entryOverheadBytes + source.length
    this.#totalBytes -= entryOverheadBytes + source.length
    if (tokenScripts.bytes === 0) this.#scriptsByToken.delete(tokenHash)
  }

  flush(tokenHash: string): void {
    this.#totalBytes -= this.#scriptsByToken.get(tokenHash)?.bytes ?? 0
    this.#scriptsByToken.delete(tokenHash)
  }

  #evictOneScript(now: number): void {
    const tokens = [...this.#scriptsByToken]
    const idleTokens = tokens.filter(([, { usedAt }]) => now - usedAt >= maxIdleMs)
    const idleBytes = idleTokens.reduce((sum, [, { bytes }]) => sum + bytes, 0)
    const candidates = idleBytes > maxCacheBytes / 2 ? idleTokens : tokens
    const [tokenHash, { sources }] = candidates.reduce((max, next) =>
      next[1].bytes > max[1].bytes ? next : max,
    )
    const [leastRecentSha = ''] = sources.keys()
    this.delete(tokenHash, leastRecentSha)
  }
}

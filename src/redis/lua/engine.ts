// Runs Lua 5.1 with the libraries of Redis. This is the only module that imports `lua-redis-wasm`. A running
// script blocks its thread, and the engine cannot interrupt it. So the engine runs in a worker thread, which
// is terminated if a script exceeds its deadline.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { load, type ReplyValue, LuaEngine as WasmEngine } from 'lua-redis-wasm'
import { redisVersion } from '../commands/table.ts'
import type { Args } from '../resp/command-reader.ts'
import { RedisError } from '../resp/errors.ts'
import {
  encodeAggregateHeader,
  encodeLine,
  joinParts,
  type RedisReply,
  type ReplyPart,
  type RespVersion,
  writeReply,
  writeVerbatim,
} from '../resp/reply.ts'
import { formatInteger, packInteger, Random48, unpackInteger } from './integers.ts'
import { prelude, replyTags } from './prelude.ts'
import { stackAddresses, withStackCheck } from './stack-check.ts'

let patchedModule: Buffer | undefined

function moduleBytes(): Buffer {
  patchedModule ??= withStackCheck(
    readFileSync(new URL('redis_lua.wasm', import.meta.resolve('lua-redis-wasm'))),
  )
  return patchedModule
}

/** The fixed size of the engine's WebAssembly memory. */
export const maxLuaMemoryBytes = 64 * 1024 * 1024

/**
 * Thrown when the engine has run out of memory or stack, and cannot be used again. The message is a Redis
 * error reply.
 */
export class EngineFailure extends Error {
  constructor(cause?: unknown) {
    super(
      `UNSUPPORTED A script must fit into ${maxLuaMemoryBytes} bytes of memory and into Lua's stack: it was stopped and changed nothing`,
      { cause },
    )
  }
}

type LuaScriptRun = {
  readonly sha: string
  readonly body: Buffer
  /** The script's `KEYS` and `ARGV`. If undefined, the script is only compiled, and the reply is `sha`. */
  readonly keysAndArgv: { readonly keys: Args; readonly argv: Args } | undefined
  /**
   * Executes a Redis command for the script. If it throws, the engine executes no further command, and `run`
   * rethrows the error.
   */
  readonly callRedis: (args: Args) => RedisReply
  /** The seed of `math.random`. */
  readonly seed: number
  readonly respVersion: RespVersion
}

/** The state of the running script, for the JavaScript functions that Lua calls. */
type RunningScriptState = {
  script?: LuaScriptRun | undefined
  random?: Random48 | undefined
  failure?: unknown
}

/**
 * The private fields of `lua-redis-wasm` that this module uses. They may change in any release, so
 * `package.json` pins the library's exact version.
 */
type EngineInternals = {
  readonly exports: ConstructorParameters<typeof WasmEngine>[0]
  readonly handlers: { props: (...args: number[]) => unknown }
}

export class LuaEngine {
  readonly #hostState: RunningScriptState
  #wasmMemory: Uint8Array | undefined
  #wasmEngine: WasmEngine | undefined

  private constructor(wasm: WasmEngine, memory: Uint8Array, state: RunningScriptState) {
    this.#wasmMemory = memory
    this.#wasmEngine = wasm
    this.#hostState = state
  }

  static async create(memoryBytes: number): Promise<LuaEngine> {
    const module = await load({
      wasmBytes: moduleBytes(),
      profile: 'valkey-8.0',
      // The library's instruction limit (fuel) is set so high that it has no effect. It could not stop an
      // endless script, because the script can catch the limit's error with `pcall`. The caller stops a
      // script at a deadline instead.
      limits: { maxFuel: 2 ** 32 - 1 },
      redisProps: {
        REDIS_VERSION: { value: redisVersion.text },
        REDIS_VERSION_NUM: { value: redisVersion.number },
      },
    })
    const { exports, handlers } = module as unknown as EngineInternals
    const stackBytes = stackAddresses.top - stackAddresses.bottom + 64 * 1024
    const stackBlockAddress = exports._alloc(stackBytes)
    // `stack-check.ts` has moved the C stack into the heap, and the block above reserves its addresses. Check
    // that the block really covers the stack. It must also cover 128 bytes below the stack, which a leaf
    // function may use without moving the stack pointer.
    assert(
      stackBlockAddress + 128 < stackAddresses.bottom &&
        stackBlockAddress + 64 * 1024 > stackAddresses.bottom,
    )
    const { props } = handlers
    // The setup code in `prelude.ts` must run after Lua's globals are created, and before they become
    // read-only. The library calls `props` at exactly that moment, so the setup code is hooked into this
    // callback.
    handlers.props = (...args) => {
      const setupEngine = new WasmEngine(exports, undefined)
      assert.equal(setupEngine.evalWithArgs("assert(loadstring(ARGV[1], '=prelude'))()", [], [prelude]), null)
      return props(...args)
    }
    const state: RunningScriptState = {}
    const onHostCall = (args: Buffer[]): ReplyValue => {
      try {
        if (state.failure === undefined) return callHost(state, args)
      } catch (error) {
        // Record the error for `run` to rethrow later. If it were thrown here, the library would turn it into
        // a Lua error that the script can catch. A `RangeError` is a JavaScript stack overflow, which means
        // that the Lua script has recursed too deeply.
        state.failure = error instanceof RangeError ? new EngineFailure(error) : error
      }
      return { err: Buffer.from('ERR The script was stopped') }
    }
    const wasm = module.create({ redisCall: onHostCall, redisPcall: onHostCall, log: () => {} })
    // Limit Lua to `memoryBytes`. The library ignores its own option `maxMemoryBytes`, so this allocates an
    // unused block that fills the rest of the engine's memory. The block costs no physical memory, because it
    // is never touched.
    exports._alloc(Math.max(0, maxLuaMemoryBytes - memoryBytes - stackBytes))
    return new LuaEngine(wasm, exports.HEAPU8, state)
  }

  get isUsable(): boolean {
    return this.#wasmEngine !== undefined
  }

  /**
   * Runs a Lua script, and returns its reply in RESP, which may be an error reply. Throws `EngineFailure`.
   */
  run(script: LuaScriptRun): Buffer {
    const { sha, keysAndArgv, respVersion } = script
    const state = this.#hostState
    Object.assign(state, { script, random: undefined, failure: undefined })
    let reply: Buffer
    try {
      const callScriptLua = `return redis.__run('${sha}', ${keysAndArgv === undefined})`
      const flatReply = this.#wasmEngine?.evalWithArgs(
        callScriptLua,
        [...(keysAndArgv?.keys ?? [])],
        [...(keysAndArgv?.argv ?? [])],
      )
      assert(Array.isArray(flatReply) && !(state.failure instanceof EngineFailure))
      assert.equal(this.#wasmMemory?.[stackAddresses.overflowFlag], 0)
      reply = encodeFlatReply(flatReply, respVersion)
    } catch (cause) {
      this.#wasmEngine = undefined
      this.#wasmMemory = undefined
      throw new EngineFailure(cause)
    } finally {
      state.script = undefined
    }
    if (state.failure !== undefined) throw state.failure
    return reply
  }
}

/** Implements the prelude's function `host`, through which Lua calls JavaScript. */
function callHost(state: RunningScriptState, [name, ...args]: Args): ReplyValue {
  const { script } = state
  const [firstArg = Buffer.alloc(0)] = args
  const numberArg = () => Number(String(firstArg).replace('inf', 'Infinity'))
  const optionArgs = () => args.slice(1).map(String)
  assert(script !== undefined)
  switch (String(name)) {
    case 'call':
      return toLua(script.callRedis(args))
    case 'source':
      return script.body
    case 'formatInteger':
      return Buffer.from(formatInteger(numberArg(), optionArgs()))
    case 'packInteger':
      return packInteger(numberArg(), optionArgs())
    case 'unpackInteger':
      return Buffer.from(String(unpackInteger(firstArg, optionArgs())))
    case 'seed':
      state.random = new Random48(numberArg())
      return null
    case 'random':
      state.random ??= new Random48(script.seed)
      return state.random.next()
    default:
      throw new EngineFailure()
  }
}

function toLua(reply: RedisReply): ReplyValue {
  if (reply === null || typeof reply === 'number' || typeof reply === 'bigint') return reply
  if (typeof reply === 'string') return Buffer.from(reply)
  if (reply instanceof Uint8Array) return Buffer.from(reply.buffer, reply.byteOffset, reply.length)
  if (reply instanceof RedisError) return { err: Buffer.from(reply.message) }
  if (reply instanceof Map) return [...reply].flat().map(toLua)
  if (typeof reply === 'object' && 'status' in reply) return { ok: Buffer.from(reply.status) }
  assert(Array.isArray(reply), 'No command that a script can call has another type of reply')
  // Limit the total size of a list that a Redis command returns to Lua. The library copies all items into one
  // buffer, which Lua's memory limit does not cover. That buffer could be huge, because one `MGET` can name
  // the same large value many times.
  const listBytes = reply.reduce((sum, item) => sum + (item instanceof Uint8Array ? item.length : 0), 0)
  if (listBytes > maxLuaMemoryBytes / 2) throw new EngineFailure()
  return reply.map(toLua)
}

/**
 * Encodes a Lua script's reply in RESP. Lua returns a nested reply as a flat list of tags and values: see
 * `replyTags` in `prelude.ts`.
 */
function encodeFlatReply(flatReply: readonly ReplyValue[], respVersion: RespVersion): Buffer {
  const parts: ReplyPart[] = []
  for (let at = 0; at < flatReply.length; at++) {
    const tag = flatReply[at]
    const value = Buffer.isBuffer(tag) ? tag : flatReply[++at]
    if (Buffer.isBuffer(value)) {
      if (tag === replyTags.status) parts.push(encodeLine('+', value))
      else if (tag === replyTags.error) parts.push(encodeLine('-', value))
      else if (tag === replyTags.verbatim) writeVerbatim(value, respVersion, parts)
      else if (tag === replyTags.double && respVersion === 3) parts.push(encodeLine(',', value))
      else if (tag === replyTags.bigNumber && respVersion === 3) parts.push(encodeLine('(', value))
      else writeReply(value, respVersion, parts)
    } else if (tag === replyTags.array) parts.push(encodeAggregateHeader('*', Number(value), respVersion))
    else if (tag === replyTags.map) parts.push(encodeAggregateHeader('%', Number(value), respVersion))
    else if (tag === replyTags.set) parts.push(encodeAggregateHeader('~', Number(value), respVersion))
    else if (tag === replyTags.boolean && respVersion === 3) parts.push(value === 1 ? '#t\r\n' : '#f\r\n')
    else if (tag === replyTags.null) writeReply(null, respVersion, parts)
    else parts.push(`:${value}\r\n`)
  }
  return joinParts(parts)
}

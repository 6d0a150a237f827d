// Combines requests from several connections into one script. The requests must have the same token, commands
// and keys, and must arrive in the same turn of the event loop.
//
// Most of a script's cost lies in the messages between nodes and in the log. On a hot key, the combined
// requests share that cost.

import { setImmediate as turn } from 'node:timers/promises'
import { maxUnreservedBytes } from '../../budget/budget.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { toLatin1 } from '../../service/scripts/key-view.ts'
import type { Scripts } from '../../service/scripts/scripts.ts'
import type { Script, ScriptCaller } from '../../service/scripts/types.ts'
import type { Service } from '../../service/service.ts'
import type { Command } from '../commands/command.ts'
import { affectsWholeGroup, RedisError } from '../resp/errors.ts'
import type { RedisReply } from '../resp/reply.ts'
import { decodeReplies, encodeScript, type ScriptOptions } from '../scripts/format.ts'

/**
 * The most requests that are combined into one script. If a node has to resend a script to the leader, the
 * state machine returns the stored replies of the first execution. It stores at most
 * `maxRememberedReplyBytes`, and the replies of more `INCR` commands would not fit.
 */
const maxCombinedRequests = 32
/** Only requests up to this many bytes are combined. Each argument counts as its size plus 32 bytes. */
const maxCombinableRequestBytes = 2048

type CombinableRequest = {
  readonly caller: ScriptCaller
  readonly commands: readonly Command[]
  readonly keyAccess: Pick<Script, 'keys' | 'valueKeys' | 'writtenKeys'>
  readonly options: ScriptOptions
}

type Replies = readonly RedisReply[] | undefined
type CombinedRequests = {
  readonly commands: Command[]
  requestCount: number
  readonly replies: Promise<Replies>
}

export class RequestCombiner {
  readonly #service: Service
  readonly #scripts: Scripts
  readonly #openCombinationsByKey = new Map<string, CombinedRequests>()

  constructor(service: Service, scripts: Scripts) {
    this.#service = service
    this.#scripts = scripts
  }

  /**
   * Runs a request together with similar requests of other connections, and returns a reply for each of its
   * commands. Returns undefined if the request was not combined, or if the combined script was aborted.
   * Nothing has taken effect then, and the caller must run the request alone.
   */
  async run(request: CombinableRequest): Promise<Replies> {
    const combinationKey = combinationKeyOf(request)
    if (combinationKey === undefined) return undefined
    let combination = this.#openCombinationsByKey.get(combinationKey)
    if (combination === undefined || combination.requestCount === maxCombinedRequests)
      combination = this.#beginCombination(combinationKey, request)
    combination.requestCount += 1
    const endIndex = combination.commands.push(...request.commands)
    return (await combination.replies)?.slice(endIndex - request.commands.length, endIndex)
  }

  #beginCombination(combinationKey: string, firstRequest: CombinableRequest): CombinedRequests {
    const replies = turn().then(() => {
      if (this.#openCombinationsByKey.get(combinationKey) === combination)
        this.#openCombinationsByKey.delete(combinationKey)
      return combination.requestCount === 1 ? undefined : this.#execute(firstRequest, combination)
    })
    const combination: CombinedRequests = { commands: [], requestCount: 0, replies }
    this.#openCombinationsByKey.set(combinationKey, combination)
    return combination
  }

  async #execute(
    { caller, keyAccess, options }: CombinableRequest,
    { commands, requestCount }: CombinedRequests,
  ): Promise<Replies> {
    const reservation = this.#service.budget.answers.reservation(caller.tokenHash)
    try {
      // The script runs for several clients, so it must continue if the first client disconnects. It
      // therefore uses neither that client's abort signal nor its memory reservation.
      const result = await this.#scripts.run(
        { ...caller, signal: undefined, reservation },
        {
          ...keyAccess,
          code: encodeScript(commands, { ...options, isCombined: true }),
          // The replies are limited to the small size that needs no memory reservation, because none of the
          // connections has reserved memory for them.
          maxBytes: maxUnreservedBytes,
          requestCount,
        },
      )
      return result.type === 'done' ? decodeReplies(result.reply) : undefined
    } catch (error) {
      if (error instanceof RedisError || (error instanceof TrivetError && !affectsWholeGroup(error)))
        return undefined
      throw error
    } finally {
      reservation.close()
    }
  }
}

/**
 * Returns a string that is equal for requests that can be combined: same token, database, commands, Lua
 * scripts and keys. Returns undefined if the request must run alone.
 */
function combinationKeyOf({ caller, commands, keyAccess, options }: CombinableRequest): string | undefined {
  if (keyAccess.keys.length === 0 || caller.trace !== undefined) return undefined
  let combinationKey = `${caller.tokenHash} ${caller.store} ${options.database} ${options.respVersion}`
  let requestBytes = 0
  for (const command of commands) {
    for (const { length } of command.args) requestBytes += 32 + length
    if (requestBytes > maxCombinableRequestBytes) return undefined
    combinationKey += ` ${command.name}`
  }
  for (const sha of options.luaScripts.keys()) combinationKey += ` ${sha}`
  for (const key of keyAccess.keys) combinationKey += ` ${key.length}:${toLatin1(key)}`
  return combinationKey
}

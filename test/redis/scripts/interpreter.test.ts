// Tests on which thread a long sequence of commands without Lua is evaluated. The clock advances by a fixed
// time for each command.

import { afterEach, expect, it, vi } from 'vitest'
import { commandOf } from '../../../src/redis/commands/table.ts'
import { decodeReplies, encodeScript } from '../../../src/redis/scripts/format.ts'
import { createInterpreter } from '../../../src/redis/scripts/interpreter.ts'
import type { KeyState, ScriptBatch } from '../../../src/service/scripts/types.ts'
import { noOffsets } from '../../../src/store/model/times.ts'

afterEach(() => void vi.restoreAllMocks())

const count = 6000

async function append(commandMs: number) {
  const command = commandOf('APPEND', Buffer.from('key'), Buffer.from('v'))
  const code = encodeScript(Array(count).fill(command), {
    respVersion: 2,
    database: 0,
    luaScripts: new Map(),
  })
  const who = {
    tokenHash: 'hash',
    tokenName: 'name',
    team: 'team',
    resourceConsumerKey: 'hash',
    principal: { type: 'admin' },
  } as const
  const batch: ScriptBatch = {
    jobs: [{ ...who, code, store: 'default', isReadOnly: false }],
    keyStates: new Map<string, KeyState | undefined>([['key', undefined]]),
    keysByPrefix: new Map(),
    now: 0,
    offsets: noOffsets,
    limits: { keyBytes: 100, valueBytes: count },
    bytesLeftForOutput: Number.POSITIVE_INFINITY,
  }
  let now = 0
  let hasPaused = false
  let isInWorker = false
  vi.spyOn(performance, 'now').mockImplementation(() => (now += commandMs))
  setImmediate(() => {
    hasPaused = true
  })
  const run = async () => {
    isInWorker = true
    return []
  }
  const [result] = await createInterpreter({ run }).run(batch)
  const replies = result?.type === 'done' ? decodeReplies(result.reply).length : 0
  return { hasPaused, isInWorker, replies, size: batch.keyStates.get('key')?.size }
}

it('a long batch of fast Redis commands runs on the calling thread, which yields to the event loop in between', async () => {
  expect(await append(0.03)).toEqual({ hasPaused: true, isInWorker: false, replies: count, size: count })
})

it('a batch of Redis commands that runs too long is handed to a worker thread, with its keys still unchanged', async () => {
  expect(await append(1)).toMatchObject({ isInWorker: true, size: undefined })
})

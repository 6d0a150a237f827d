// Tests how teams (tenants) share the workers for Lua scripts.

import { expect, it, onTestFinished, vi } from 'vitest'
import { decodeReplies } from '../../../src/redis/scripts/format.ts'
import { WorkerPool } from '../../../src/redis/scripts/worker-pool.ts'
import type { ScriptBatch } from '../../../src/service/scripts/types.ts'
import { listeningLogger } from '../../support/http-client.ts'

it('a tenant with many tokens gets no more worker time than a tenant with one token', async () => {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const pool = new WorkerPool(listeningLogger())
  // The test never yields to the event loop, so each job keeps its worker until it is killed.
  for (const tokenHash of ['a1', 'a2', 'a3', 'b1', 'c1'])
    void pool.run({
      jobs: [{ tokenHash, team: tokenHash[0], resourceConsumerKey: tokenHash }],
    } as unknown as ScriptBatch)
  vi.advanceTimersByTime(100)
  const wereRunning = ['a2', 'a1', 'a2', 'a3', 'b1', 'c1'].filter((token) => pool.kill(token))
  await pool.close()
  expect(wereRunning).toEqual(['a1', 'a2', 'b1', 'c1'])
})

it('the worker pool takes turns between the scripts of two users, even if one user submits scripts under many tokens', async () => {
  const pool = new WorkerPool(listeningLogger())
  for (const tokenHash of ['a1', 'a2', 'a3', 'b1'])
    void pool.run({
      jobs: [{ tokenHash, team: 'users', resourceConsumerKey: tokenHash[0] }],
    } as unknown as ScriptBatch)
  const wereRunning = ['a1', 'a2', 'a3', 'b1', 'a2'].filter((token) => pool.kill(token))
  await pool.close()
  expect(wereRunning).toEqual(['a1', 'b1', 'a2'])
})

it.each([
  { waitMs: 4900, code: 'LOADING' },
  { waitMs: 5100, code: 'BUSY' },
])('refuses a waiting script with $code if the pool closes after $waitMs ms', async ({ waitMs, code }) => {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const pool = new WorkerPool(listeningLogger())
  const batch = { jobs: [{ tokenHash: 'a', team: 'a', resourceConsumerKey: 'a' }] } as unknown as ScriptBatch
  void pool.run(batch)
  const waiting = pool.run(batch)
  vi.advanceTimersByTime(waitMs)
  await pool.close()
  const [result] = await waiting
  expect(() => result?.type === 'done' && decodeReplies(result.reply)).toThrow(code)
})

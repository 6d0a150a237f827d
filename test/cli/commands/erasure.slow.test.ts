// Tests the questions that come before a store or its history is erased.

import { expect, it } from 'vitest'
import { trivetHere } from '../../support/cli-in-process.ts'
import { onTerminal } from '../../support/cli-process.ts'
import { hashOf } from '../../support/fake-node.ts'
import { startRestCluster } from '../../support/rest-cluster.ts'

const secret = 'admin-secret-of-the-tests-0123456789'

it('on a terminal, a command asks before it erases keys or history for good', async () => {
  await using servers = await startRestCluster({
    seed: 6,
    bootstrapRecord: {
      stores: [{ name: 'default' }],
      tokens: [{ name: 'admin', hash: hashOf(secret), principal: { type: 'admin' } }],
    },
  })
  const env = { TRIVET_ENDPOINTS: servers.next(), TRIVET_TOKEN: secret }
  const run = (...args: readonly string[]) => trivetHere(args, { env })
  const answer = async (line: string, question: RegExp, reply: string) => {
    const terminal = onTerminal(line.split(' '), { env })
    await terminal.shows(question)
    terminal.type(`${reply}\n`)
    return terminal.status
  }
  await run('store', 'create', 'notes', '--history', '7d')
  for (const value of ['draft', 'final']) await run('set', 'a', value, '--store', 'notes')
  expect(await answer('store update notes --history 1h', /the last 1h of its history/, 'n')).toBe(1)
  expect(await onTerminal(['store', 'update', 'notes', '--history', '8d'], { env }).status).toBe(0)
  expect(await answer('store drop notes', /remove 1 key \(6 bytes\) and its history/, 'n')).toBe(1)
  expect(await answer('store drop notes', /\[y\/N\]/, 'y')).toBe(0)
  await run('store', 'create', 'notes', '--history', '7d')
  expect(await onTerminal(['store', 'drop', 'notes'], { env }).status).toBe(0)
})

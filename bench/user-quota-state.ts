// What 50,000 subjects cost one state machine, with or without a quota:
// `node --expose-gc bench/user-quota-state.ts [quota]`.

import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { openLevel } from '../src/store/apply/open.ts'
import type { Command } from '../src/store/model/commands.ts'
import { commandVersion } from '../src/store/model/features.ts'
import { bootstrapRecord, set, TestStates, tokens } from '../test/support/state-fixtures.ts'

const subjects = 50_000
const quota = process.argv[2] === 'quota' ? { maxKeys: 1000, maxBytes: 2 ** 20 } : undefined
const secretOf = (n: number) => hash('sha256', String(n), 'base64url')
const prefixOf = (n: number) => `cart/${secretOf(n).slice(0, 36)}/`

await using states = new TestStates()
const machine = await states.open(await openLevel(await states.directory()), {
  bootstrapRecord: { ...bootstrapRecord, commandVersion },
})

async function phase(name: string, commandOf: (n: number) => Command): Promise<void> {
  const start = performance.now()
  for (let from = 0; from < subjects; from += 100) {
    const outcomes = await machine.run(...Array.from({ length: 100 }, (_, n) => commandOf(from + n)))
    for (const { type } of outcomes) assert.notEqual(type, 'refused')
  }
  const microseconds = Math.round((1000 * (performance.now() - start)) / subjects)
  await machine.state.flush()
  globalThis.gc?.()
  process.stdout.write(
    `${name}: ${microseconds} µs each, heap ${Math.round(process.memoryUsage().heapUsed / 2 ** 20)} MiB\n`,
  )
}

await phase('logins', (n) => {
  const grants = [{ store: 'default', access: 'read-write', prefix: prefixOf(n) }] as const
  return {
    type: 'logIn',
    token: tokens.minter.hash,
    name: `user${n}`,
    hash: secretOf(n),
    grants,
    ttl: 900_000,
    quota,
  }
})
for (const name of ['first', 'second', 'third'])
  await phase(`${name} writes`, (n) => set(prefixOf(n) + name, 'v', { token: secretOf(n) }))

// Tests that a command reports all the token secrets and the store that it ends, because the hub rechecks
// only their watchers (rule 20).

import { expect, it } from 'vitest'
import type { Command } from '../../../src/store/model/commands.ts'
import type { Principal } from '../../../src/store/model/tokens.ts'
import { bootstrapRecord, bytes, TestStates, tokens } from '../../support/state-fixtures.ts'
import { type Reader, WatchFixture } from './watch-fixture.ts'

const admin = tokens.admin.hash
const grants = [{ store: 'default', access: 'read', prefix: 'cart' }] as const
const minter: Principal = { type: 'component', mint: true, grants }

const hashOf = (name: string) => name.padEnd(43, '_')

function mint(name: string, { by = admin, principal = minter as Principal, ttl = 1e9 } = {}): Command {
  return { type: 'mintToken', token: by, minted: { name, hash: hashOf(name), principal, ttl } }
}

function rotate(name: string, to: string): Command {
  return { type: 'rotateToken', token: admin, name, hash: hashOf(to), overlap: 60_000 }
}

async function watchAs(
  fixture: WatchFixture,
  names: readonly string[],
  store = 'default',
): Promise<Reader[]> {
  const readers = names.map((name) =>
    fixture.watch({ token: hashOf(name), store, prefixes: [bytes('cart')] }),
  )
  for (const reader of readers) await reader.read()
  return readers
}

/** The type of each reader's next event. A stream that continues gets a progress event instead of an end. */
async function nextOf(fixture: WatchFixture, readers: readonly Reader[]): Promise<(string | undefined)[]> {
  fixture.sendProgress()
  for (const reader of readers) await reader.read()
  return readers.map(({ types }) => types.at(-1))
}

it('revoking a token ends the watches of all tokens created from it, including those that use an old secret', async () => {
  await using testStates = new TestStates()
  const fixture = await WatchFixture.make(testStates)
  await fixture.machine.run(
    mint('parent'),
    mint('other'),
    mint('child', { by: hashOf('parent'), ttl: 1e8 }),
    mint('grandchild', { by: hashOf('child'), ttl: 1e7 }),
    rotate('child', 'next'),
  )
  const readers = await watchAs(fixture, ['parent', 'child', 'next', 'grandchild', 'other'])
  await fixture.machine.run({ type: 'revokeToken', token: admin, name: 'parent' })
  expect(await nextOf(fixture, readers)).toEqual(['revoked', 'revoked', 'revoked', 'revoked', 'progress'])
})

it('a watch ends when its token expires, or when the grace period of its rotated secret ends', async () => {
  await using testStates = new TestStates()
  const fixture = await WatchFixture.make(testStates)
  await fixture.machine.run(mint('brief', { ttl: 60_000 }), mint('rotated'))
  const readers = await watchAs(fixture, ['brief', 'rotated'])
  await fixture.machine.run(rotate('rotated', 'next'))
  readers.push(...(await watchAs(fixture, ['next'])))
  expect(await nextOf(fixture, readers)).toEqual(['progress', 'progress', 'progress'])
  const later = bootstrapRecord.bootstrappedAt + 1e6
  await fixture.machine.runAt(later, {
    type: 'expire',
    ...(await fixture.machine.state.garbage.findExpiredItems(later, 10)),
  })
  expect(await nextOf(fixture, readers)).toEqual(['revoked', 'revoked', 'progress'])
})

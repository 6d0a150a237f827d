import { expect, it, vi } from 'vitest'
import { realClock } from '../../src/runtime/clock.ts'
import { TokenLookup } from '../../src/service/tokens.ts'
import { asWallTime } from '../../src/store/model/times.ts'
import { MemoryState } from '../../src/testing/simulator/storage/memory-state.ts'
import { bootstrapRecord, TestStates, tokens } from '../support/state-fixtures.ts'

it('finds a token by its name without scanning all tokens (rule 22)', async () => {
  await using states = new TestStates()
  const level = new MemoryState()
  await level.open()
  const machine = await states.open(level)
  const scan = vi.spyOn(machine.state.catalog, 'tokens')
  const finder = new TokenLookup(machine.state.catalog, [], realClock)
  const token = tokens.admin.hash
  const hash = 'rotated'.padEnd(43, '_')
  expect(finder.findByName('cart')).toEqual(tokens.cart)
  await machine.runAt(bootstrapRecord.bootstrappedAt, {
    type: 'rotateToken',
    token,
    name: 'cart',
    hash,
    overlap: 1000,
  })
  expect(finder.findByName('cart')?.hash).toBe(hash)
  await machine.runAt(bootstrapRecord.bootstrappedAt, { type: 'revokeToken', token, name: 'cart' })
  expect(finder.findByName('cart')).toBeUndefined()
  expect(scan).not.toHaveBeenCalled()
})

it('a node that has lost its local data still expires a cached token, by its wall clock or its count', () => {
  let now = 4999
  const token = { ...tokens.cart, expires: 1000, wallExpires: asWallTime(5000) }
  const finder = new TokenLookup({ token: () => undefined }, [token], { ...realClock, wall: () => now })
  expect(finder.findCached(token.hash, 999)).toBe(token)
  expect(finder.findCached(token.hash, 1000)).toBeUndefined()
  now = 5000
  expect(finder.findCached(token.hash, 999)).toBeUndefined()
})

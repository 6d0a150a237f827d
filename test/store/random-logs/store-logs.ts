// Random logs that drop and create stores, change the grants on them, and raise limits on values. They begin under
// version 11, so that earlier drops meet the later rules.

import * as fc from 'fast-check'
import type { Command } from '../../../src/store/model/commands.ts'
import type { Principal } from '../../../src/store/model/tokens.ts'
import { bytes, set, tokens } from '../../support/state-fixtures.ts'
import { transaction, type Written, write } from './logs.ts'

const token = tokens.admin.hash
const hashOf = (name: string) => name.padEnd(43, '_')
const store = fc.constantFrom('shop', 'shop', 'sessions')
const name = fc.constantFrom('root', 'leaf', 'cart')
const size = fc.constantFrom(16, 17, 1024, 1025, 2048)
const grantsOn = (store: string) => [{ store, access: 'read-write' }] as const
const minterOf = (store: string): Principal => ({ type: 'component', mint: true, grants: grantsOn(store) })
const sweep = { type: 'sweep', ahead: 0, limit: 1000 } as const

const ofVersion11 = fc.oneof(
  { weight: 3, arbitrary: store.map((name): Command => ({ type: 'dropStore', token, name })) },
  {
    weight: 3,
    arbitrary: store.map((name): Command => ({ type: 'createStore', token, definition: { name } })),
  },
  fc.tuple(name, store, fc.constantFrom(token, hashOf('root')), fc.constantFrom({}, { ttl: 30 })).map(
    ([name, store, by, expiry]): Command => ({
      type: 'mintToken',
      token: by,
      minted: { name, hash: hashOf(name), principal: minterOf(store), ...expiry },
    }),
  ),
  fc
    .tuple(name, store)
    .map(([name, store]): Command => ({ type: 'updateToken', token, name, principal: minterOf(store) })),
  name.map((name): Command => ({ type: 'revokeToken', token, name })),
  fc.tuple(store, fc.nat(9)).map(
    ([store, n]): Command => ({
      type: 'logIn',
      token: hashOf('root'),
      name: 'ann',
      hash: hashOf(`ann-${n}`),
      grants: grantsOn(store),
      ttl: 30,
    }),
  ),
  fc
    .tuple(fc.constantFrom('default', 'sessions'), size)
    .map(([store, bytes]) => set('key', 'v'.repeat(bytes), { store })),
)

const ofVersion12 = fc.oneof(
  { weight: 10, arbitrary: ofVersion11 },
  fc.constant(sweep),
  // Version 12 packs these writes.
  fc.tuple(fc.constantFrom('default', 'sessions', 'shop'), size).map(([store, length]): Command => {
    const write = { type: 'set', store, key: bytes('key'), value: bytes('v'), contentType: 'a/b' } as const
    const large = { ...write, key: bytes('large'), value: Buffer.alloc(length) }
    return { ...transaction([], [{ type: 'delete', store, key: write.key }, write, large]), token }
  }),
  fc.tuple(store, size).map(
    ([name, maxValueBytes]): Command => ({
      type: 'createStore',
      token,
      definition: { name, maxValueBytes },
      keepGrants: true,
    }),
  ),
  fc
    .tuple(store, fc.option(size))
    .map(
      ([name, maxValueBytes]): Command => ({ type: 'updateStore', token, name, changes: { maxValueBytes } }),
    ),
  size.map((valueBytes): Command => ({ type: 'raiseValueLimit', valueBytes })),
  fc.tuple(name, store, fc.option(store)).map(
    ([name, removed, added]): Command => ({
      type: 'updateToken',
      token,
      name,
      removeStores: [{ store: removed }],
      ...(added !== null && { addStores: grantsOn(added) }),
    }),
  ),
)

const switchOfVersion: Command = { type: 'expire', records: [], tokens: [] }
const opening: readonly Command[] = [
  switchOfVersion,
  { type: 'createStore', token, definition: { name: 'shop' } },
  { type: 'mintToken', token, minted: { name: 'root', hash: hashOf('root'), principal: minterOf('shop') } },
]

export const storeLog: fc.Arbitrary<Written> = fc
  .tuple(
    fc.array(ofVersion11, { maxLength: 4 }),
    fc.array(fc.array(ofVersion12, { maxLength: 5, size: 'max' }), {
      minLength: 4,
      maxLength: 10,
      size: 'max',
    }),
  )
  .map(([before, after]) =>
    write(
      [opening, before, [switchOfVersion], ...after].map((list, at) => {
        const commands = list.map((one, n) => [10 * at + n + 1, one] as const)
        const batches = [{ commands, peer: 'peer-1', incarnation: 1, acked: 0, understood: at < 2 ? 11 : 12 }]
        return { type: 'commands', timeOffset: 15 * at, batches }
      }),
    ),
  )

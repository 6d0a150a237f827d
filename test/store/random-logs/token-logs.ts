// Random logs about tokens. They begin under version 8, so that replaced secrets with rows of their own meet the later rules.

import * as fc from 'fast-check'
import type { Command, Ttl } from '../../../src/store/model/commands.ts'
import type { Grant, Principal } from '../../../src/store/model/tokens.ts'
import { set, tokens, underKey } from '../../support/state-fixtures.ts'
import { movingOffsets, type Written, write } from './logs.ts'

const names = ['root', 'middle', 'leaf', 'ann', 'bob'] as const
const hashOf = (name: string, n: number) => `${name}-${n}`.padEnd(43, '_')
const admin = tokens.admin.hash

const grant = (prefix: string, access: Grant['access'] = 'read-write'): Grant => ({
  store: 'default',
  access,
  ...(prefix === '' ? {} : { prefix }),
})
const everything: Principal = { type: 'component', grants: [grant('')], mint: true }

const grants = fc.array(
  fc
    .tuple(fc.constantFrom('', 'a', 'a/', 'b/'), fc.constantFrom('read-write', 'read'))
    .map(([prefix, access]) => grant(prefix, access)),
  { minLength: 1, maxLength: 2 },
)
const principal = fc.oneof(
  { weight: 8, arbitrary: grants.map((all): Principal => ({ type: 'component', grants: all, mint: true })) },
  { weight: 2, arbitrary: grants.map((all): Principal => ({ type: 'component', grants: all })) },
  fc.constantFrom<Principal>(
    { type: 'admin' },
    { type: 'monitor' },
    { type: 'app', app: 'one', holder: { type: 'user', id: 'u' } },
  ),
)
const name = fc.constantFrom(...names, 'root', 'middle', 'admin')
const hash = fc.tuple(fc.constantFrom(...names), fc.nat(5)).map(([one, n]) => hashOf(one, n))
const root = fc.constant(hashOf('root', 1))
const token = fc.oneof({ weight: 3, arbitrary: fc.constant(admin) }, root, hash)
const ttlMs = fc.constantFrom(15, 45, 1000)
const ttl = fc.oneof(ttlMs, fc.constant<Ttl>('none'))
const overlap = fc.constantFrom(0, 30, 1000)
const requestId = fc.constantFrom('x', 'y').map((key) => underKey(key).requestId)

function command<Type extends Command['type']>(type: Type, required: object, optional: object = {}) {
  const model = { type: fc.constant(type), token, ...required, ...optional }
  const requiredKeys = ['type', 'token', ...Object.keys(required)] as never[]
  return fc.record(model, {
    requiredKeys,
    noNullPrototype: true,
  }) as fc.Arbitrary<unknown> as fc.Arbitrary<Command>
}

const ofVersion8 = fc.oneof(
  { weight: 3, arbitrary: command('rotateToken', { name, hash, overlap }) },
  command('mintToken', {
    minted: fc.record({ name, hash, principal, ttl: ttlMs }, { requiredKeys: ['name', 'hash', 'principal'] }),
  }),
)

const login = { name: fc.constantFrom('ann', 'ann', 'bob', 'leaf'), hash, grants, ttl: ttlMs }

const ofVersion9 = fc.oneof(
  { weight: 3, arbitrary: ofVersion8 },
  { weight: 4, arbitrary: command('updateToken', { name }, { principal, ttl }) },
  {
    weight: 4,
    arbitrary: command(
      'logIn',
      { ...login, token: fc.oneof({ weight: 5, arbitrary: root }, token) },
      { forget: ttlMs },
    ),
  },
  command('updateToken', { name, ttl, requestId }),
  command('rotateToken', { name, hash, overlap, ttl }),
  command('revokeToken', { name: fc.constantFrom('middle', 'leaf', 'ann', 'ann', 'root') }),
  { weight: 2, arbitrary: fc.constant({ type: 'sweep', ahead: 0, limit: 1000 } as const) },
  {
    weight: 3,
    arbitrary: fc.tuple(hash, fc.constantFrom('a/1', 'b/1')).map(([by, key]) => set(key, 'v', { token: by })),
  },
)

const ofVersion10 = fc.oneof(
  { weight: 6, arbitrary: ofVersion9 },
  command('logIn', { ...login, token: root, share: fc.constantFrom(1, 1000) }, { forget: ttlMs }),
  command('expireLogins', {
    token: fc.oneof({ weight: 5, arbitrary: root }, token),
    names: fc.array(fc.constantFrom(...names), { maxLength: 4 }),
    forget: ttlMs,
  }),
)

const quota = fc.record(
  { maxKeys: fc.constantFrom(1, 2, 3), maxBytes: fc.constantFrom(6, 100) },
  { noNullPrototype: true },
)
const removals = fc.oneof(
  grants,
  fc.constantFrom([{ store: 'default' }], [{ store: 'default', prefix: 'a' }], [{ store: 'other' }]),
)
const chainName = fc.constantFrom('root', 'middle', 'leaf')
const writer = fc.oneof(hash, root, fc.constantFrom(hashOf('middle', 0), hashOf('leaf', 0)))

const ofVersion12 = fc.oneof(
  { weight: 5, arbitrary: ofVersion10 },
  {
    weight: 2,
    arbitrary: command(
      'updateToken',
      { name },
      { addStores: grants, removeStores: removals, mint: fc.boolean() },
    ),
  },
  { weight: 3, arbitrary: command('updateToken', { name: chainName, quota: fc.option(quota) }) },
  command('mintToken', { minted: fc.record({ name, hash, principal, quota }) }),
  {
    weight: 5,
    arbitrary: fc
      .tuple(writer, fc.constantFrom('a/1', 'a/2', 'b/1', 'b/2'), fc.constantFrom('v', 'value'))
      .map(([by, key, value]) => set(key, value, { token: by })),
  },
)

const mint = (minted: string, by: string): Command => ({
  type: 'mintToken',
  token: by,
  minted: { name: minted, hash: hashOf(minted, 0), principal: everything },
})

const opening: readonly Command[] = [
  { type: 'expire', records: [], tokens: [] },
  { type: 'updateStore', token: admin, name: 'default', changes: { history: 60_000 } },
  mint('root', admin),
  mint('middle', hashOf('root', 0)),
  mint('leaf', hashOf('middle', 0)),
  { type: 'rotateToken', token: admin, name: 'root', hash: hashOf('root', 1), overlap: 1000 },
]

/** Entries are 15 ms apart, so that some come exactly when a secret expires. */
export const tokenLog: fc.Arbitrary<Written> = fc
  .tuple(
    fc.array(ofVersion8, { maxLength: 4 }),
    fc.constantFrom(ofVersion10, ofVersion12).chain((commands) =>
      fc.array(fc.array(commands, { maxLength: 5, size: 'max' }), {
        minLength: 4,
        maxLength: 10,
        size: 'max',
      }),
    ),
    movingOffsets,
  )
  .map(([before, after, offsets]) =>
    write(
      [opening, before, ...after].map((list, at) => {
        const commands = list.map((one, n) => [10 * at + n + 1, one] as const)
        const batches = [{ commands, peer: 'peer-1', incarnation: 1, acked: 0, understood: at < 2 ? 8 : 9 }]
        return { type: 'commands', timeOffset: 15 * at, batches }
      }),
      offsets,
    ),
  )

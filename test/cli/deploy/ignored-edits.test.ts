// `trivet deploy` refuses an edit of stores or tokens that the cluster does not match.

import { describe, expect, it } from 'vitest'
import { setupOf } from '../../../src/cli/deploy/facts.ts'
import type { ClusterCatalog } from '../../../src/cli/deploy/ignored-edits.ts'
import { type Plan, plan } from '../../../src/cli/deploy/plan.ts'
import { stamped } from '../../../src/cli/deploy/sent-files.ts'
import type { TokenDescription } from '../../../src/protocol/tokens.ts'
import { configOf, situationWith } from './situations.ts'

const adminLine = `  - { name: admin, admin: true, secret: "\${UNSET}" }\n`
const cartLine = `  - { name: cart, stores: [default, { store: carts, access: read }], secret: "\${UNSET}" }\n`
const storeLine = '  carts: { ttl: 60m }\n'
const before = `${configOf(3).replace(/tokens:.*\n/, '')}stores:\n${storeLine}tokens:\n${adminLine}${cartLine}`

const admin: TokenDescription = { name: 'admin', principal: { type: 'admin' }, grants: [] }
const grant = { store: 'default', access: 'read-write' } as const
const cart: TokenDescription = {
  name: 'cart',
  principal: { type: 'component' },
  grants: [{ store: 'carts', access: 'read' }, grant],
}
const carts = { name: 'carts', ttl: '1h', maxValueBytes: 4096 }
const unchanged: ClusterCatalog = {
  stores: [{ name: 'default', maxValueBytes: 4096 }, carts],
  tokens: [admin, cart],
}

function planOf(after: string, catalog: ClusterCatalog | undefined, earlier = before): Plan {
  const situation = situationWith({ directory: { configText: after } })
  const machines = situation.machines.map((machine) => {
    const [present, wanted] = [earlier, after].map((text) => setupOf(text, machine.id, {}))
    if (present instanceof Error || wanted instanceof Error || wanted === undefined)
      throw new Error('invalid file')
    return { ...machine, present, wanted, configText: stamped(earlier) }
  })
  return plan({ ...situation, machines, catalog })
}

const withoutGrant = before.replace(', { store: carts, access: read }', '')

describe.each<[string, string, RegExp, Partial<ClusterCatalog>]>([
  ['a removed token', before.replace(cartLine, ''), /"trivet token revoke cart"/, { tokens: [admin] }],
  [
    'a removed admin',
    before.replace(adminLine, ''),
    /"trivet token revoke admin"/,
    { tokens: [admin, cart] },
  ],
  ['a removed grant', withoutGrant, /"trivet token update cart"/, { tokens: [{ ...cart, grants: [grant] }] }],
  [
    'a new token',
    `${before}  - { name: watch, monitor: true }\n`,
    /"trivet token create watch"/,
    { tokens: [{ name: 'watch', principal: { type: 'monitor' }, grants: [] }] },
  ],
  [
    'a new store',
    before.replace(storeLine, `${storeLine}  jobs: { maxKeys: 5 }\n`),
    /"trivet store create jobs"/,
    { stores: [{ name: 'jobs', maxKeys: 5, maxValueBytes: 4096 }] },
  ],
  [
    'a changed setting',
    before.replace('60m', '2h'),
    /stores.carts.ttl .*"trivet store update carts"/,
    { stores: [{ ...carts, ttl: '2h' }] },
  ],
  [
    'a removed setting',
    before.replace('ttl: 60m', ''),
    /stores.carts.ttl /,
    { stores: [{ name: 'carts', maxValueBytes: 4096 }] },
  ],
])('%s', (_, after, refusal, matching) => {
  it('is refused while the cluster is unchanged', () => {
    const tokens = [...unchanged.tokens, { ...admin, name: 'alice' }]
    expect(planOf(after, { ...unchanged, tokens })).toEqual({
      refusals: [expect.stringMatching(refusal)],
      steps: [],
      notes: [],
    })
  })

  it('is sent once the cluster matches', () => {
    const { refusals, steps, notes } = planOf(after, { ...unchanged, ...matching })
    expect([refusals, notes, steps.filter(({ type }) => type === 'update').length]).toEqual([[], [], 3])
  })
})

it('refuses to take out a store that exists', () => {
  const after = withoutGrant.replace(storeLine, '')
  const tokens = [{ ...cart, grants: [grant] }]
  expect(planOf(after, { ...unchanged, tokens }).refusals).toEqual([
    expect.stringContaining('"trivet store drop carts"'),
  ])
  expect(planOf(after, { stores: [], tokens }).refusals).toEqual([])
})

it("refuses to take out a store's limit on values until the store follows the cluster's", () => {
  const earlier = before.replace('60m', '60m, maxValueBytes: 100')
  const stores = unchanged.stores.with(1, { ...carts, maxValueBytes: 100 })
  expect(planOf(before, { ...unchanged, stores }, earlier).refusals).toEqual([
    expect.stringContaining('stores.carts.maxValueBytes'),
  ])
  expect(planOf(before, unchanged, earlier).refusals).toEqual([])
})

it('refuses a misspelt setting, which would match any cluster', () => {
  expect(planOf(before.replace('60m', '60m, maxKey: 5'), unchanged).refusals).toEqual([
    expect.stringContaining('did you mean maxKeys?'),
  ])
})

it('ignores what the commands have changed in lines that were not edited', () => {
  const catalog = { stores: [{ ...carts, ttl: '9h', maxKeys: 5 }], tokens: [] }
  expect(planOf(before.replace('60m', '1h, maxKeys: 5'), catalog).refusals).toEqual([])
})

it('reloads the nodes after an edit of tokens, so that they compare the new lines', () => {
  const { steps } = planOf(before.replace(cartLine, ''), { ...unchanged, tokens: [admin] })
  expect(steps[0]).toMatchObject({ changes: { effect: 'reload' } })
})

it('only prints a note if the cluster cannot be asked, so that an outage can be mended', () => {
  expect(planOf(before.replace(cartLine, ''), undefined)).toMatchObject({
    refusals: [],
    notes: [expect.stringContaining('Only a bootstrap reads')],
  })
})

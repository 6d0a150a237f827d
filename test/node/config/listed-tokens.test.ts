// Tests which edits of `tokens` in cluster.yml count as ignored, against a real state.

import { expect, it } from 'vitest'
import { ignoredTokenEdits, type ListedToken, tokenEditsOf } from '../../../src/node/config/listed-tokens.ts'
import { tokenEditFindings } from '../../../src/node/diagnosis/token-edits.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { newIdentity } from '../../../src/store/model/identity.ts'
import type { Principal } from '../../../src/store/model/tokens.ts'
import { bootstrapRecord, memory, TestStates, tokens } from '../../support/state-fixtures.ts'

const { admin, cart } = tokens
const hash = 'n'.repeat(43)
const token = admin.hash
const grants = cart.principal.type === 'component' ? cart.principal.grants : []
const narrow: Principal = { type: 'component', grants: grants.slice(0, 1) }
const readOnly: Principal = {
  type: 'component',
  grants: grants.map((grant) => ({ ...grant, access: 'read' })),
}
const revoke: Command = { type: 'revokeToken', token, name: 'cart' }
const rotate: Command = { type: 'rotateToken', token, name: 'cart', hash, overlap: 60_000 }
const update: Command = { type: 'updateToken', token, name: 'cart', principal: narrow }
const extra = { store: 'default', access: 'read', prefix: 'extra/' } as const
const widen: Command = { type: 'updateToken', token, name: 'cart', addStores: [extra] }
const mint = (name: string, principal: Principal): Command => ({
  type: 'mintToken',
  token,
  minted: { name, hash, principal },
})

it.each<[string, ListedToken[], Command[], string[]]>([
  ['no edit', [admin, cart], [], []],
  ['a removed line', [admin], [], ['removed cart']],
  ['a removed line after a rotation', [admin], [rotate], ['removed cart']],
  ['a removed line after an update', [admin], [update], ['removed cart']],
  ['a removed line after the revocation', [admin], [revoke], []],
  ['a removed line of a token that was created again', [admin], [revoke, mint('cart', narrow)], []],
  ['the removed line of the last admin', [cart], [], []],
  ['the removed line of one of two admins', [cart], [mint('alice', admin.principal)], ['removed admin']],
  ['lines whose secrets are not set', [admin, cart].map((one) => ({ ...one, hash: undefined })), [], []],
  ['a renamed line with the same secret', [admin, { ...cart, name: 'basket' }], [], []],
  ['another secret', [admin, { ...cart, hash }], [], ['secret cart']],
  ['another secret after the rotation', [admin, { ...cart, hash }], [rotate], []],
  ['the first secret after a rotation', [admin, cart], [rotate], []],
  ['other grants', [admin, { ...cart, principal: narrow }], [], ['rights cart']],
  ['other grants after a rotation', [admin, { ...cart, principal: narrow }], [rotate], ['rights cart']],
  ['other grants after the update', [admin, { ...cart, principal: narrow }], [update], []],
  [
    'a removed grant after an update that kept it',
    [admin, { ...cart, principal: narrow }],
    [widen],
    ['rights cart'],
  ],
  [
    'a removed grant after its removal and another update',
    [admin, { ...cart, principal: narrow }],
    [update, widen],
    [],
  ],
  [
    'an added grant',
    [admin, { ...cart, principal: { type: 'component', grants: [...grants, extra] } }],
    [],
    ['rights cart'],
  ],
  ['grants that only read', [admin, { ...cart, principal: readOnly }], [], ['rights cart']],
  [
    'the right to mint',
    [admin, { ...cart, principal: { type: 'component', grants, mint: true } }],
    [],
    ['rights cart'],
  ],
  ['the first grants after an update', [admin, cart], [update], []],
  [
    'reordered grants',
    [admin, { ...cart, principal: { type: 'component', grants: grants.toReversed() } }],
    [],
    [],
  ],
  [
    'an admin that is listed as a monitor',
    [{ ...admin, principal: { type: 'monitor' } }, cart],
    [],
    ['rights admin'],
  ],
])('finds the ignored edits for %s', async (_, lines, commands, expected) => {
  await using testStates = new TestStates()
  const initialTokens = [admin, cart]
  const machine = await testStates.open(await memory(), {
    bootstrapRecord: { ...bootstrapRecord, tokens: initialTokens, commandVersion },
  })
  for (const command of commands) expect(await machine.run(command)).not.toMatchObject([{ type: 'refused' }])
  const edits = ignoredTokenEdits(tokenEditsOf(initialTokens, lines), machine.state.catalog)
  expect(edits.map(({ type, name }) => `${type} ${name}`)).toEqual(expected)
})

it('names a token by the name that a restore has given it', () => {
  const renamed = { ...cart, name: 'cart-2', identity: 'cart' }
  const restored = { ...cart, hash, identity: newIdentity('cart', 9) }
  const catalog = {
    token: (wanted: string) => [renamed, restored].find((one) => one.hash === wanted),
    hashOfToken: () => restored.hash,
    isLastAdmin: () => false,
  }
  expect(ignoredTokenEdits(tokenEditsOf([cart], []), catalog)).toEqual([{ type: 'removed', name: 'cart-2' }])
})

it('the finding names ten edits with commands that a shell can run, and counts the others', () => {
  const names = ['my shop', '-x', ...'abcdefghi']
  const [finding] = tokenEditFindings(
    'n1',
    names.map((name) => ({ type: 'removed', name })),
  )
  expect(finding?.summary).toMatch(
    /token h still works, [^.]+\.yml no longer lists it\. .*further edits of tokens: 1\.$/,
  )
  expect(finding?.steps).toHaveLength(10)
  expect(finding?.steps.slice(0, 2).map(({ command }) => command)).toEqual([
    "trivet token revoke 'my shop'",
    'trivet token revoke -- -x',
  ])
})

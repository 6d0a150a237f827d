// A log of version 12 that changes single grants, and gives tokens quotas.

import type { Command } from '../../../src/store/model/commands.ts'
import { set, tokens, underKey } from '../../support/state-fixtures.ts'
import type { GoldenStep } from './golden.ts'

const admin = tokens.admin.hash
const tenant = 't'.repeat(43)
const worker = 'w'.repeat(43)
const grant = (prefix: string) => ({ store: 'default', access: 'read-write', prefix }) as const
const update = { type: 'updateToken', token: admin, name: 'tenant' } as const
const minter = { type: 'component', grants: [grant('t/')], mint: true } as const
const quota = { maxKeys: 1, maxBytes: 100 }

const commands: readonly Command[] = [
  { type: 'mintToken', token: admin, minted: { name: 'tenant', hash: tenant, principal: minter, quota } },
  { type: 'mintToken', token: tenant, minted: { name: 'worker', hash: worker, principal: minter } },
  set('t/a', 'v', { token: worker }),
  set('t/b', 'v', { token: worker }),
  set('t/b', 'v', { token: tenant }),
  { ...update, name: 'worker', quota: { maxKeys: 2, maxBytes: 100 }, ...underKey('larger') },
  { ...update, addStores: [grant('u/'), grant('v/')] },
  { ...update, removeStores: [{ store: 'default', prefix: 't/' }, grant('u/')], mint: false },
  { ...update, removeStores: [{ store: 'other' }], ...underKey('missing') },
  { ...update, quota: null },
]

export const logOfTokenChanges: readonly GoldenStep[] = commands.map((command) => ({
  command,
  understood: 12,
}))

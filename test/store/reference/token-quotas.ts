// The quotas of service tokens in the reference model. It walks the minters and counts the keys at every write.

import type { Token } from '../../../src/store/model/tokens.ts'
import type { Refused } from './limits.ts'
import type { ModelRecord } from './records.ts'
import type { Model } from './state.ts'

type Records = ReadonlyMap<string, ModelRecord>

export const writeGrantsOf = ({ principal }: Token) =>
  principal.type === 'component' ? principal.grants.filter(({ access }) => access === 'read-write') : []

const countGrants = (tokens: readonly Token[]) =>
  tokens.reduce((sum, one) => sum + writeGrantsOf(one).length, 0)

function mintersWithQuota(model: Model, { mintedBy }: Token): Token[] {
  const minter = model.tokens.find((one) => one.name === mintedBy && !one.replaced)
  return minter === undefined ? [] : [...(minter.quota ? [minter] : []), ...mintersWithQuota(model, minter)]
}

export function withMinterQuota(model: Model, token: Token): Token {
  const quotas = mintersWithQuota(model, token).flatMap(({ quota }) => quota ?? [])
  const lowest = (name: 'maxKeys' | 'maxBytes') => Math.min(...quotas.map((quota) => quota[name]))
  return quotas.length === 0
    ? token
    : { ...token, minterQuota: { maxKeys: lowest('maxKeys'), maxBytes: lowest('maxBytes') } }
}

/** Checks a token that gets a quota, or that keeps its quota and gets more grants that may write. */
export function refuseTokenQuota(model: Model, token: Token, isNew: boolean): Refused | undefined {
  const { quota, principal } = token
  if (quota === undefined) return undefined
  const invalid = { type: 'refused', code: 'invalid-request' } as const
  if (principal.type !== 'component' || principal.backup) return { ...invalid, field: 'quota' }
  const { minterQuota = quota } = withMinterQuota(model, token)
  if (isNew && (quota.maxKeys > minterQuota.maxKeys || quota.maxBytes > minterQuota.maxBytes))
    return { type: 'refused', code: 'access-denied', field: 'quota' }
  if (writeGrantsOf(token).length > 4) return { ...invalid, limit: 4, field: 'grants with a quota' }
  return countGrants([token, ...mintersWithQuota(model, token)]) > 12
    ? { ...invalid, limit: 12, field: 'grants with a quota of minters' }
    : undefined
}

/** `before` has the records of all stores before the write. The model's stores have those after it. */
export function refuseOverTokenQuota(
  model: Model,
  token: Token,
  before: readonly Records[],
): Refused | undefined {
  for (const holder of [token, ...mintersWithQuota(model, token)]) {
    if (holder.quota === undefined) continue
    const { maxKeys, maxBytes } = holder.quota
    for (const { store, prefix = '' } of writeGrantsOf(holder)) {
      const at = model.stores.findIndex((one) => !one.dropped && one.definition.name === store)
      const old = sizeUnder(prefix, before[at])
      const size = sizeUnder(prefix, model.stores[at]?.records)
      const exceeded = (unit: 'keys' | 'bytes', limit: number): Refused => ({
        type: 'refused',
        code: 'quota-exceeded',
        limit,
        field: `${unit} of a ${holder === token ? 'user' : 'minter'}`,
        ...(holder === token && old.keys <= maxKeys && { used: old[unit] }),
      })
      if (size.keys <= old.keys && size.bytes <= old.bytes) continue
      if (Math.max(old.keys, size.keys) > maxKeys) return exceeded('keys', maxKeys)
      if (size.bytes > Math.max(old.bytes, maxBytes)) return exceeded('bytes', maxBytes)
    }
  }
  return undefined
}

function sizeUnder(prefix: string, records: Records = new Map()) {
  const under = [...records].filter(([key]) => key.startsWith(prefix))
  return {
    keys: under.length,
    bytes: under.reduce((sum, [key, { value }]) => sum + key.length + value.length, 0),
  }
}

// Changes to stores, apps and tokens in the reference model.

import type { AdminCommand } from '../../../src/store/model/commands.ts'
import type { Outcome } from '../../../src/store/model/outcomes.ts'
import type { StoreDefinition } from '../../../src/store/model/stores.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import type { Token } from '../../../src/store/model/tokens.ts'
import { identityOf, isCoveredBy } from './access.ts'
import { excessOf, type Refused, refuseSecret } from './limits.ts'
import { appStore, type ModelStore, storeNamed } from './records.ts'
import type { Model } from './state.ts'
import { endAfter, endOf, isLater, withEnd } from './token-ends.ts'
import { refuseTokenQuota } from './token-quotas.ts'
import { changeToken, expireLogins, logIn } from './tokens.ts'

const maxExpiryTime = 2 ** 48 - 2

export function administer(model: Model, command: AdminCommand, token: Token): Outcome {
  const isAdmin = token.principal.type === 'admin'
  const refused = (code: Refused['code'], more = {}): Outcome => ({ type: 'refused', code, ...more })
  const done = (type: Outcome['type']) => {
    model.revision += 1
    return { type } as Outcome
  }
  const current = (name: string) =>
    model.tokens.find((one) => one.name === name && one.replaced === undefined)
  const isMintedBySender = (name: string): boolean => {
    for (let one = current(name)?.mintedBy; one !== undefined; one = current(one)?.mintedBy) {
      if (one === token.name) return true
    }
    return false
  }
  const open = model.stores.filter(({ dropped }) => !dropped)
  const table = { tokens: model.tokens, limits: model.limits, version: model.version }
  const mayMint = token.principal.type === 'component' && token.principal.mint === true
  switch (command.type) {
    case 'createStore': {
      const { definition } = command
      if (!isAdmin) return refused('access-denied')
      if ((definition.maxValueBytes ?? 0) > model.valueBytes)
        return refused('invalid-request', { limit: model.valueBytes })
      if (storeNamed(model, definition.name) !== undefined) return refused('store-exists')
      const limit = model.limits.stores
      if (open.filter(({ app }) => app === undefined).length >= limit)
        return refused('overloaded', { limit, field: 'stores' })
      if (model.droppedNames.has(definition.name) && !command.keepGrants)
        return refused('condition-failed', { field: 'keepGrants' })
      model.droppedNames.delete(definition.name)
      openStore(model, definition)
      return done('storeCreated')
    }
    case 'updateStore':
    case 'updateApp': {
      if (!isAdmin) return refused('access-denied')
      const store = 'app' in command ? appStore(model, command.app) : storeNamed(model, command.name)
      if (store === undefined) return refused('app' in command ? 'not-found' : 'no-such-store')
      if (command.type === 'updateStore' && typeof command.changes.maxValueBytes === 'number') {
        const limit = store.definition.maxValueBytes ?? model.valueBytes
        if (command.changes.maxValueBytes < limit)
          return refused('invalid-request', { limit, field: 'maxValueBytes' })
        if (command.changes.maxValueBytes > model.valueBytes)
          return refused('invalid-request', { limit: model.valueBytes })
      }
      if (store.definition.history === undefined)
        model.historyOf(store.number).begins.push({ revision: model.revision + 1, time: model.time })
      const fields = Object.entries({ ...store.definition, ...command.changes })
      store.definition = Object.fromEntries(fields.filter(([, value]) => value !== null)) as StoreDefinition
      store.excess = excessOf(store.records, store.definition)
      return done('storeUpdated')
    }
    case 'dropStore': {
      if (!isAdmin) return refused('access-denied')
      const store = storeNamed(model, command.name)
      if (store === undefined) return refused('no-such-store')
      if (command.name === 'default') return refused('store-protected')
      dropStore(model, store)
      if (model.version >= 12 && model.hasGrantOn(command.name)) model.droppedNames.add(command.name)
      return done('storeDropped')
    }
    case 'mintToken': {
      const { name, hash, principal, ttl, quota } = command.minted
      const minterEnd = isAdmin ? endAfter(model) : endOf(current(token.name) ?? token)
      const end = ttl === undefined ? minterEnd : endAfter(model, ttl)
      if (!isAdmin) {
        const refuseBeyondMinter = (field: string) =>
          refused('access-denied', model.version >= 9 ? { field } : {})
        if (!mayMint || principal.type !== 'component') return refuseBeyondMinter('grants')
        if (!principal.grants.every((grant) => isCoveredBy(grant, token.principal)))
          return refuseBeyondMinter('grants')
        if (isLater(end, minterEnd)) return refuseBeyondMinter('ttl')
      }
      if (model.tokens.some((one) => one.name === name || one.hash === hash)) return refused('token-exists')
      const hasIdentity = model.version >= 8
      if (hasIdentity && model.tokens.some((one) => one.mintedBy === name)) return refused('token-exists')
      const added: Token = {
        ...withEnd({ name, hash, principal, ...(quota && { quota }) }, end),
        ...(isAdmin ? {} : { mintedBy: token.name }),
        ...(hasIdentity ? { identity: `${name}\n${model.revision + 1}` } : {}),
        ...(hasIdentity && !isAdmin ? { team: token.team ?? token.mintedBy ?? identityOf(token) } : {}),
      }
      const limitRefusal =
        refuseTokenQuota(model, added, true) ??
        refuseSecret(added, principal.type === 'admin' ? 10 : 0, table)
      if (limitRefusal !== undefined) return limitRefusal
      if (principal.type === 'app' && appStore(model, principal.app) === undefined) {
        const limit = model.limits.apps
        if (open.filter(({ app }) => app !== undefined).length >= limit)
          return refused('overloaded', { limit, field: 'apps' })
        openStore(model, { name: `app:${principal.app}` }, principal.app)
      }
      model.tokens.push(added)
      return done('tokenMinted')
    }
    case 'revokeToken': {
      const { name } = command
      if (!isAdmin && !(mayMint && isMintedBySender(name))) return refused('access-denied')
      if (!model.tokens.some((one) => one.name === name)) return refused('not-found')
      const found = current(name)
      if (found?.principal.type === 'admin') {
        const others = model.tokens.filter(
          (one) => one.principal.type === 'admin' && one.replaced === undefined && one.name !== name,
        )
        const permanentAdmins = others.filter(({ expires }) => expires === undefined)
        if (others.length === 0 || (found.expires === undefined && permanentAdmins.length === 0)) {
          return refused('access-denied')
        }
      }
      const revokedNames = new Set([name])
      for (let size = 0; size !== revokedNames.size;) {
        size = revokedNames.size
        for (const one of model.tokens) if (revokedNames.has(one.mintedBy ?? '')) revokedNames.add(one.name)
      }
      model.tokens = model.tokens.filter((one) => !revokedNames.has(one.name))
      return done('tokenRevoked')
    }
    case 'logIn':
      return logIn(model, command, token)
    case 'expireLogins':
      return expireLogins(model, command, token)
    case 'updateToken':
      if (!isAdmin && !(mayMint && isMintedBySender(command.name))) return refused('access-denied')
      return changeToken(model, command, token)
    case 'rotateToken': {
      const { name, hash, overlap } = command
      if (!isAdmin && !(mayMint && isMintedBySender(name))) return refused('access-denied')
      const found = current(name)
      if (found === undefined) return refused('not-found')
      if (model.tokens.some((one) => one.hash === hash)) return refused('token-exists')
      if (model.version >= 9 || command.ttl !== undefined) return changeToken(model, command, token)
      const limitRefusal =
        overlap > 0 || model.version < 8 ? refuseSecret(found, isAdmin ? 10 : 5, table) : undefined
      if (limitRefusal !== undefined) return limitRefusal
      const overlapEnd =
        overlap === 0 ? undefined : Math.min(model.time + overlap, found.expires ?? maxExpiryTime)
      model.tokens = model.tokens.filter((one) => one !== found)
      if (overlapEnd !== undefined) model.tokens.push({ ...found, expires: overlapEnd, replaced: true })
      model.tokens.push({ ...found, hash })
      model.revision += 1
      return {
        type: 'tokenRotated',
        ...(overlapEnd === undefined ? {} : { expires: asWallTime(overlapEnd + model.offset) }),
      }
    }
    case 'removeApp': {
      if (!isAdmin) return refused('access-denied')
      const store = appStore(model, command.app)
      if (store === undefined) return refused('not-found')
      model.tokens = model.tokens.filter(
        ({ principal }) => principal.type !== 'app' || principal.app !== command.app,
      )
      dropStore(model, store)
      return done('appRemoved')
    }
  }
}

export function collect(model: Model, number: number): Outcome {
  const store = model.stores.find((one) => one.dropped && one.number === number)
  if (store === undefined) return { type: 'done' }
  let bytes = model.limits.collectedBytes
  for (const key of [...store.records.keys()].sort().slice(0, model.limits.collectedKeys)) {
    if (bytes <= 0) break
    bytes -= store.records.get(key)?.value.length ?? 0
    store.records.delete(key)
  }
  dropStore(model, store)
  return { type: 'done' }
}

function openStore(model: Model, definition: StoreDefinition, app?: string): void {
  const number = model.nextStore
  model.nextStore += 1
  model.historyOf(number).createdAt = model.revision + 1
  model.historyOf(number).begins.push({ revision: model.revision + 1, time: model.time })
  model.stores.push({
    number,
    definition,
    dropped: false,
    records: new Map(),
    ...(app === undefined ? {} : { app }),
  })
}

function dropStore(model: Model, store: ModelStore): void {
  store.dropped = true
  if (store.records.size === 0) model.stores = model.stores.filter((one) => one !== store)
}

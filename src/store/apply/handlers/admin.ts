// Decides the admin commands for stores and apps. `token-commands.ts` decides the commands for tokens.

import type { EndedAccess } from '../../model/change.ts'
import type { CommandOf } from '../../model/commands.ts'
import { supports } from '../../model/features.ts'
import { isName } from '../../model/names.ts'
import type { Namespace } from '../../model/namespaces.ts'
import { findInvalidSetting, settingMaximums } from '../../model/settings.ts'
import type { AppChanges, StoreChanges } from '../../model/stores.ts'
import type { LogTime, WallOffsets } from '../../model/times.ts'
import type { Token } from '../../model/tokens.ts'
import type { DroppedNameTable } from '../../tables/dropped-names.ts'
import { type Decision, refused } from '../commit.ts'
import type { ReadContext } from '../steps.ts'

/** The state that the commands for stores and tokens read and change. */
export type AdminCommandState = Pick<
  ReadContext,
  'stores' | 'tokens' | 'clusterMaxValueBytes' | 'limits' | 'commandVersion'
> & {
  readonly droppedNames: DroppedNameTable
  readonly token: Token
  /** The revision that the command takes if it succeeds. */
  readonly revision: number
  /** The log time of the entry. */
  readonly time: LogTime
  readonly offsets: WallOffsets
}

/**
 * The decision of an admin command. `execute` is set unless the command is refused. `endedAccess` lists the
 * tokens that lose access and the store that is dropped, so that open watches can be checked again.
 */
export type AdminDecision = Pick<Decision, 'outcome' | 'execute'> & { readonly endedAccess?: EndedAccess }

/** The store that always exists, and cannot be dropped. */
const undroppableStoreName = 'default'

export function isAdmin({ principal }: Token): boolean {
  return principal.type === 'admin'
}

export function createStore(
  { definition, keepGrants }: CommandOf<'createStore'>,
  { token, stores, droppedNames, clusterMaxValueBytes, limits }: AdminCommandState,
): AdminDecision {
  if (!isAdmin(token)) return refused('access-denied')
  const { name, maxValueBytes = clusterMaxValueBytes } = definition
  if (!isName(name)) return refused('invalid-request')
  const invalidSettingName = findInvalidSetting(definition)
  if (invalidSettingName !== undefined)
    return refused('invalid-request', { limit: settingMaximums[invalidSettingName] })
  if (maxValueBytes < 1 || maxValueBytes > clusterMaxValueBytes)
    return refused('invalid-request', { limit: clusterMaxValueBytes })
  if (stores.byNamespace(name) !== undefined) return refused('store-exists')
  const limit = limits.stores
  if (stores.counts.namedStores >= limit) return refused('overloaded', { limit, field: 'stores' })
  if (droppedNames.has(name) && !keepGrants) return refused('condition-failed', { field: 'keepGrants' })
  const execute = (): void => {
    droppedNames.forget(name)
    stores.create(definition)
  }
  return { outcome: { type: 'storeCreated' }, execute }
}

export function updateStore(
  namespace: Namespace,
  changes: StoreChanges & AppChanges,
  { token, stores, clusterMaxValueBytes, commandVersion }: AdminCommandState,
): AdminDecision {
  if (!isAdmin(token)) return refused('access-denied')
  const store = stores.byNamespace(namespace)
  if (store === undefined) return refused(typeof namespace === 'string' ? 'no-such-store' : 'not-found')
  const invalidSettingName = findInvalidSetting(changes)
  if (invalidSettingName !== undefined)
    return refused('invalid-request', { limit: settingMaximums[invalidSettingName] })
  const { maxValueBytes } = changes
  if (typeof maxValueBytes === 'number') {
    if (maxValueBytes > clusterMaxValueBytes)
      return refused('invalid-request', { limit: clusterMaxValueBytes })
    // The limit never falls, because reads reserve memory by it, and the store may have values of that size.
    const limit = store.definition.maxValueBytes ?? clusterMaxValueBytes
    if (maxValueBytes < limit) return refused('invalid-request', { limit, field: 'maxValueBytes' })
  }
  const execute = (): void => {
    stores.update(store, changes)
    if (supports(commandVersion, 'lockAllowance')) stores.recordExcessOverQuota(store)
  }
  return { outcome: { type: 'storeUpdated' }, execute }
}

/** The tokens keep their grants, because after a mistaken drop the minted tokens could never regain them. */
export function dropStore(
  name: string,
  { token, stores, tokens, droppedNames, commandVersion }: AdminCommandState,
): AdminDecision {
  if (!isAdmin(token)) return refused('access-denied')
  const store = stores.byNamespace(name)
  if (store === undefined) return refused('no-such-store')
  if (name === undroppableStoreName) return refused('store-protected')
  const execute = (): void => {
    stores.drop(store)
    if (supports(commandVersion, 'droppedStoreNames') && tokens.hasGrantOn(name)) droppedNames.add(name)
  }
  return { outcome: { type: 'storeDropped' }, execute, endedAccess: { store: store.number } }
}

export function* removeApp(
  { app }: CommandOf<'removeApp'>,
  { token, stores, tokens }: AdminCommandState,
): Generator<void, AdminDecision> {
  if (!isAdmin(token)) return refused('access-denied')
  const store = stores.byNamespace({ app, prefix: new Uint8Array() })
  if (store === undefined) return refused('not-found')
  const tokenRevocations = yield* tokens.removalsOfApp(app)
  const execute = (): void => {
    tokens.stageChanges(tokenRevocations)
    stores.drop(store)
  }
  return {
    outcome: { type: 'appRemoved' },
    execute,
    endedAccess: { tokens: tokenRevocations.keys(), store: store.number },
  }
}

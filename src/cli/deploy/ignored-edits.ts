// Refuses the edits of `stores` and `tokens` in `cluster.yml` that the cluster does not match. Only a bootstrap
// reads these sections, so sending the file would change nothing, and the operator would believe otherwise.

import { hasSameRights, type ListedToken } from '../../node/config/listed-tokens.ts'
import { parseDuration } from '../../protocol/duration.ts'
import { shellWord } from '../../protocol/shell-word.ts'
import type { StoreDescription } from '../../protocol/stores.ts'
import type { TokenDescription } from '../../protocol/tokens.ts'
import { settingNames } from '../../store/model/settings.ts'
import type { StoreDefinition } from '../../store/model/stores.ts'
import type { Principal } from '../../store/model/tokens.ts'
import type { Machine } from './facts.ts'
import { changedSettings } from './sent-files.ts'

/** The stores and tokens that the cluster has now. */
export type ClusterCatalog = {
  readonly stores: readonly StoreDescription[]
  readonly tokens: readonly TokenDescription[]
}

/** Whether the operator's file has other stores or tokens than the file on this machine. */
export function editsCatalog({ configText: before }: Machine, after: string): boolean {
  return before !== undefined && changedSettings({ before, after }).some(isCatalogSetting)
}

export function isCatalogSetting(setting: string): boolean {
  return /^(stores|tokens)\b/.test(setting)
}

/** Compares only what the edit changes, because the commands may have changed the rest since the bootstrap. */
export function ignoredEditRefusals({ present, wanted }: Machine, catalog: ClusterCatalog): string[] {
  if (present === undefined) return []
  const [before, after] = [present.config, wanted.config]
  // A machine needs no token's secret after the bootstrap.
  const mistakes = after.foundingErrors.filter((error) =>
    /^(stores\b|tokens\[\d+\](?!\.secret:))/.test(error),
  )
  if (mistakes.length > 0) return mistakes
  return [
    ...pairsByName(before.stores, after.stores).map((pair) => storeRefusal(pair, catalog)),
    ...pairsByName(before.listedTokens ?? [], after.listedTokens ?? []).map((pair) =>
      tokenRefusal(pair, catalog),
    ),
  ].filter((text) => text !== undefined)
}

/** An item of the machine's file and of the operator's file. One of them may be missing. */
type Pair<Item> = {
  readonly name: string
  readonly before: Item | undefined
  readonly after: Item | undefined
}

function pairsByName<Item extends { readonly name: string }>(
  before: readonly Item[],
  after: readonly Item[],
): Pair<Item>[] {
  const byName = (items: readonly Item[]) => new Map(items.map((item) => [item.name, item]))
  const [earlier, later] = [byName(before), byName(after)]
  const names = new Set([...earlier.keys(), ...later.keys()])
  return Array.from(names, (name) => ({ name, before: earlier.get(name), after: later.get(name) }))
}

function storeRefusal(
  { name, before, after }: Pair<StoreDefinition>,
  { stores }: ClusterCatalog,
): string | undefined {
  const store = stores.find((one) => one.name === name)
  if (after === undefined)
    return (
      store &&
      `The store ${name} has left cluster.yml, but an edit drops no store: put it back, or first delete it with all its keys by "trivet store drop ${name}".`
    )
  if (store === undefined)
    return before === undefined
      ? `The store ${name} is new in cluster.yml, but an edit creates no store: first run "trivet store create ${name}" with the same settings.`
      : undefined
  const actual = {
    ...store,
    ttl: parseDuration(store.ttl ?? ''),
    history: parseDuration(store.history ?? ''),
  }
  // A store without its own limit on values reports the cluster's, so only a higher one elsewhere tells them apart.
  const hasItsOldValueLimit =
    store.maxValueBytes === before?.maxValueBytes &&
    stores.some(({ maxValueBytes }) => maxValueBytes > store.maxValueBytes)
  const setting = [...settingNames, 'maxValueBytes' as const].find(
    (key) =>
      after[key] !== before?.[key] &&
      after[key] !== actual[key] &&
      (key !== 'maxValueBytes' || after[key] !== undefined || hasItsOldValueLimit),
  )
  return (
    setting &&
    `stores.${name}.${setting} in cluster.yml differs from the cluster, and an edit changes no store: undo it, or first run "trivet store update ${name}" with that setting.`
  )
}

function tokenRefusal(
  { name, before, after }: Pair<ListedToken>,
  { tokens }: ClusterCatalog,
): string | undefined {
  const token = tokens.find((one) => one.name === name && one.replaced !== true)
  const command = (verb: string) => `"trivet token ${verb} ${shellWord(name)}"`
  if (after === undefined)
    return token === undefined || isLastAdmin(token, tokens)
      ? undefined
      : `The token ${name} has left cluster.yml, but an edit revokes no token: first run ${command('revoke')}, or put it back.`
  const { principal } = after
  if (principal === undefined || (before?.principal && hasSameRights(before.principal, principal)))
    return undefined
  if (token === undefined)
    return `The cluster has no token ${name}, and an edit of cluster.yml creates none: first run ${command('create')} with the same rights, or take it out of the file.`
  if (hasSameRights(principalOf(token), principal)) return undefined
  return `The token ${name} has other rights in cluster.yml than in the cluster, and an edit changes no token: undo it, or first run ${command('update')} with those rights.`
}

/** Such a token cannot be revoked. */
function isLastAdmin(token: TokenDescription, tokens: readonly TokenDescription[]): boolean {
  const isLastingAdmin = ({ principal, expires }: TokenDescription) =>
    principal.type === 'admin' && expires === undefined
  return isLastingAdmin(token) && !tokens.some((other) => other !== token && isLastingAdmin(other))
}

function principalOf({ principal, grants }: TokenDescription): Principal {
  return (principal.type === 'component' ? { ...principal, grants } : principal) as Principal
}

// Changes the plan of a revert's page, so that it undoes each group of tied keys wholly or not at all (safety
// rule 38). A group is written in one transaction, with the first page that has one of its keys. The later
// pages find their keys of that group done, and only report them.

import { addGrowth, exceededQuota, type Growth, noGrowth } from '../../protocol/quota.ts'
import { operationLimits } from '../../protocol/rest.ts'
import type { KeyAction } from '../../protocol/undo.ts'
import {
  type Group,
  GroupSearch,
  type KeptWrite,
  keyOf,
  keysPerPage,
  type Member,
  nameOf,
  tyingRevisionsOf,
} from './group-search.ts'
import type { Verdict, Verdicts } from './group-verdicts.ts'
import { type PlannedKey, planKeys, type Revert, readListedKeys } from './revert-keys.ts'
import { type KeyRewritePlan, type PlannedWrite, quotaUsageOf } from './rewriter.ts'

/** A page ends before the group with which its transactions would exceed this many keys or bytes. */
const maxPerPage = { keys: keysPerPage, bytes: operationLimits.bodyBytes }

type Decision = Verdict | { readonly type: 'write'; readonly write: PlannedWrite }

export class WholeGroups {
  readonly #revert: Revert
  readonly #verdicts: Verdicts
  readonly #earlierGrowth: Growth
  readonly #plannedKeyByName = new Map<string, PlannedKey>()
  /** The groups that this page writes in a transaction. */
  readonly #groupByWrite = new Map<PlannedWrite, Group>()
  readonly #writeByRevision = new Map<number, PlannedWrite>()
  /** The page's keys that belong to a group which is written in steps. */
  readonly #keysInSteps = new Set<string>()
  /** The keys before this one were on earlier pages. */
  #firstName = ''

  /** `verdicts` are those of the earlier pages, and gain those of this page. */
  constructor(revert: Revert, verdicts: Verdicts, earlierGrowth: Growth) {
    this.#revert = revert
    this.#verdicts = verdicts
    this.#earlierGrowth = earlierGrowth
  }

  /**
   * Returns the page's keys with their final plans. The result lacks the last keys if their groups are too much
   * work for one request.
   */
  async plan(page: readonly PlannedKey[]): Promise<PlannedKey[]> {
    for (const planned of page) this.#plannedKeyByName.set(nameOf(planned.historyRow.key), planned)
    this.#firstName = this.#plannedKeyByName.keys().next().value ?? ''
    const undecidedKeys = page.filter(
      (planned) => this.#revisionOf(planned) !== undefined && this.#decisionOf(planned) === undefined,
    )
    const search = new GroupSearch(
      this.#revert,
      page.map(({ historyRow }) => historyRow),
    )
    const foundGroups = await search.groupsOf(undecidedKeys.map(({ historyRow }) => historyRow))
    const groups = groupsOfOnePage(foundGroups)
    const firstPostponedKey = undecidedKeys[groups.length]
    const tiedGroups = [...new Set(groups)].filter(
      ({ members, keptWrite }) => members.length > 1 || keptWrite,
    )
    await this.#planMembers(tiedGroups.filter((group) => !group.keptWrite && fitsIntoTransaction(group)))
    for (const group of tiedGroups) this.#remember(group, await this.#decide(group))
    return page
      .slice(0, firstPostponedKey && page.indexOf(firstPostponedKey))
      .map((planned) => ({ ...planned, plan: this.#finalPlanOf(planned) }))
  }

  /** Takes what has happened to each of these plans, and returns the page's report. */
  report(plans: readonly KeyRewritePlan[], actions: readonly KeyAction[]): KeyAction[] {
    return actions.map((action, at) => {
      const write = plans[at]?.write
      const group = write && this.#groupByWrite.get(write)
      if (group && action.reason === 'quota-exceeded') this.#remember(group, overQuota)
      else if (group && this.#revert.dryRun) this.#remember(group, { type: 'counted' })
      if (!this.#keysInSteps.has(action.key)) return action
      return action.action === 'skip' ? { ...action, tie: 'split' } : { ...action, inSteps: true }
    })
  }

  /** One of the revisions of the key's group; undefined if the group does not matter to the key's report. */
  #revisionOf({ plan, historyRow, standing }: PlannedKey): number | undefined {
    const matters = standing === 'pending' || (standing === 'stays' && plan?.reportedAction.action === 'skip')
    return matters ? tyingRevisionsOf(this.#revert, historyRow)[0] : undefined
  }

  #decisionOf(planned: PlannedKey): Decision | undefined {
    const revision = this.#revisionOf(planned)
    if (revision === undefined) return undefined
    const write = this.#writeByRevision.get(revision)
    return write === undefined ? this.#verdicts.get(revision) : { type: 'write', write }
  }

  #remember(group: Group, decision: Decision): void {
    if (decision.type === 'write') this.#groupByWrite.set(decision.write, group)
    for (const revision of group.revisions) {
      if (decision.type === 'write') this.#writeByRevision.set(revision, decision.write)
      else this.#verdicts.set(revision, decision)
    }
  }

  #finalPlanOf(planned: PlannedKey): KeyRewritePlan | undefined {
    const { plan } = planned
    const decision = this.#decisionOf(planned)
    if (plan === undefined || decision === undefined) return plan
    const { reportedAction } = plan
    if (decision.type === 'inSteps') this.#keysInSteps.add(reportedAction.key)
    if (decision.type === 'inSteps' || plan.write === undefined) return plan
    if (decision.type === 'skip')
      return { reportedAction: { key: reportedAction.key, action: 'skip', ...decision.why } }
    return { reportedAction, ...(decision.type === 'write' && { write: decision.write }) }
  }

  /** Plans the keys of these groups that are not on the page. */
  async #planMembers(groups: readonly Group[]): Promise<void> {
    const names = groups.flatMap(({ members }) => members.map(({ name }) => name))
    const keys = names.filter((name) => !this.#plannedKeyByName.has(name)).map(keyOf)
    for await (const rows of readListedKeys(this.#revert, keys, { values: true }))
      for (const planned of await planKeys(this.#revert, rows))
        this.#plannedKeyByName.set(nameOf(planned.historyRow.key), planned)
  }

  async #decide(group: Group): Promise<Decision> {
    if (group.keptWrite !== undefined) return skipFor(group.keptWrite)
    if (!fitsIntoTransaction(group)) return this.#decideLargeGroup(group)
    const plannedKeys: PlannedKey[] = []
    for (const { name } of group.members) {
      const planned = this.#plannedKeyByName.get(name)
      if (planned === undefined || planned.standing === 'stays') return skipForKey(name)
      plannedKeys.push(planned)
    }
    const writes = plannedKeys.flatMap(({ plan }) => plan?.write ?? [])
    const operations = writes.flatMap(({ operations }) => operations)
    if (this.#revert.dryRun && operations.some(({ key }) => nameOf(key) < this.#firstName))
      return { type: 'counted' }
    const keys = plannedKeys.map(({ comparedKey }) => comparedKey)
    return { type: 'write', write: { keys, operations, growth: totalGrowthOf(writes) } }
  }

  /**
   * A large group is checked as a whole before its first write. Once it has begun, it is finished, because
   * stopping would split many of its transactions, and a key that has changed meanwhile splits only its own.
   */
  async #decideLargeGroup({ members }: Group): Promise<Verdict> {
    const { context, permit, dryRun } = this.#revert
    const { early = [], late = [] } = Object.groupBy(
      members.filter(({ mayStay }) => mayStay),
      ({ hasChangedSincePlan }) => (hasChangedSincePlan ? 'late' : 'early'),
    )
    for await (const { standing, historyRow } of this.#planInTurn(early))
      if (standing === 'stays') return skipForKey(nameOf(historyRow.key))
    let stayingName: string | undefined
    for await (const { standing, historyRow } of this.#planInTurn(late)) {
      if (standing === 'done') return { type: 'inSteps' }
      if (standing === 'stays') stayingName ??= nameOf(historyRow.key)
    }
    const passedMember = members.find(
      ({ name, growth }) => name < this.#firstName && (growth.keys !== 0 || growth.bytes !== 0),
    )
    // An earlier page has skipped this key, for a reason that may have ended since.
    if (!dryRun) stayingName ??= passedMember?.name
    if (stayingName !== undefined) return skipForKey(stayingName)
    const usage = await quotaUsageOf(context, permit)
    const earlierGrowth = passedMember === undefined ? this.#earlierGrowth : noGrowth
    return usage && exceededQuota(usage, earlierGrowth, totalGrowthOf(members))
      ? overQuota
      : { type: 'inSteps' }
  }

  /** Plans these keys, and keeps only one page of their values in memory. */
  async *#planInTurn(members: readonly Member[]): AsyncGenerator<PlannedKey, void> {
    const { reservation } = this.#revert
    const heldBytes = reservation.size
    const keys = members.map(({ name }) => keyOf(name))
    for await (const rows of readListedKeys(this.#revert, keys, { values: true })) {
      const plannedKeys = await planKeys(this.#revert, rows)
      reservation.forceResize(heldBytes)
      yield* plannedKeys
    }
  }
}

const overQuota: Verdict = { type: 'skip', why: { reason: 'quota-exceeded' } }

function skipFor({ tie, key }: KeptWrite): Verdict {
  return { type: 'skip', why: { reason: 'changed', tie, ...(key !== undefined && { tiedTo: key }) } }
}

function skipForKey(name: string): Verdict {
  return skipFor({ tie: 'tied', key: keyOf(name).toString() })
}

function totalGrowthOf(parts: readonly { readonly growth: Growth }[]): Growth {
  return parts.reduce((sum, { growth }) => addGrowth(sum, growth), noGrowth)
}

/** The size of the group's transaction, which has each key in a condition and in a write. */
function bytesOf({ members }: Group): number {
  return members.reduce((sum, { name, earlierValueBytes }) => sum + 2 * name.length + earlierValueBytes, 0)
}

function fitsIntoTransaction(group: Group): boolean {
  return group.members.length <= operationLimits.operations && bytesOf(group) <= operationLimits.bodyBytes
}

/** Returns the beginning of a list of groups that one page can write. A group may occur several times. */
function groupsOfOnePage(groups: readonly Group[]): readonly Group[] {
  let keys = 0
  let bytes = 0
  for (const group of new Set(groups)) {
    if (!fitsIntoTransaction(group)) continue
    keys += group.members.length
    bytes += bytesOf(group)
    if (keys > maxPerPage.keys || bytes > maxPerPage.bytes) return groups.slice(0, groups.indexOf(group))
  }
  return groups
}

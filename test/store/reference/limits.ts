// The limits of the reference model. Each check counts everything from scratch, so it cannot share a bug with
// the running counts of the real state machine.

import { outcomeSize } from '../../../src/store/commands/outcome-bytes.ts'
import type { Limits } from '../../../src/store/model/limits.ts'
import type { Outcome } from '../../../src/store/model/outcomes.ts'
import type { StoreDefinition } from '../../../src/store/model/stores.ts'
import type { Token } from '../../../src/store/model/tokens.ts'

export type Refused = Extract<Outcome, { type: 'refused' }>

type Field = NonNullable<Refused['field']>

/** A limit's name, the usage including the current command, and the limit. */
type Count = readonly [field: Field, used: number, limit: number]

export type Ownership = { readonly owner: string; readonly team: string }

type SizedRecord = {
  readonly value: string
  readonly expires: number | undefined
  readonly lease?: string | undefined
}

type Records = ReadonlyMap<string, SizedRecord>

export type Excess = { readonly maxKeys: number; readonly maxBytes: number }

export function ownershipOf(
  { name, identity = name, principal, team, mintedBy }: Token,
  version: number,
): Ownership {
  if (version < 8) return { owner: identity, team: identity }
  return {
    owner: identity,
    team: principal.type === 'app' ? `\n${principal.app}` : (team ?? mintedBy ?? identity),
  }
}

const nameOf = ({ owner }: Ownership) => owner.split('\n')[0]

/**
 * Whether two owners are the same login subject. A subject is a name within a team, whatever identities that
 * name has had.
 */
function isSameSubject(left: Ownership, right: Ownership): boolean {
  return left.owner !== left.team && left.team === right.team && nameOf(left) === nameOf(right)
}

function shareOfLimit(limit: number, share: number | undefined): number {
  return share === undefined ? Number.POSITIVE_INFINITY : Math.max(1, Math.floor((limit * share) / 1000))
}

function sum<One>(all: Iterable<One>, count: (one: One) => number): number {
  return [...all].reduce((total, one) => total + count(one), 0)
}

function firstExceeded(code: 'overloaded' | 'quota-exceeded', counts: readonly Count[]): Refused | undefined {
  const found = counts.find(([, used, limit]) => used > limit)
  return found && { type: 'refused', code, limit: found[2], field: found[0] }
}

type Table = { readonly tokens: readonly Token[]; readonly limits: Limits; readonly version: number }

/** Checks the limits for one more secret. `percent` is how far this secret may exceed the limits. */
export function refuseSecret(added: Token, percent: number, table: Table): Refused | undefined {
  const { tokens, limits, version } = table
  if (version < 8) return firstExceeded('overloaded', [['tokens', tokens.length + 1, limits.tokens]])
  return refuseGrowth(added, [...tokens, added], percent, table)
}

/**
 * Checks the limits for a change of tokens. `after` is the token table with the change applied. A token that
 * shrinks frees no capacity for another token in the same command, and all secrets of a login count as one.
 */
export function refuseGrowth(
  changed: Token,
  after: readonly Token[],
  percent: number,
  { tokens, limits, version }: Table,
): Refused | undefined {
  const counted = (some: readonly Token[]) => some.filter(({ login, replaced }) => !(login && replaced))
  const all = counted(tokens)
  const team = all.filter((one) => ownershipOf(one, version).team === ownershipOf(changed, version).team)
  const raised = (limit: number) => Math.ceil((limit * (100 + percent)) / 100)
  const bytesOf = ({ principal }: Token) =>
    principal.type === 'component'
      ? sum(principal.grants, ({ store, prefix = '' }) => 64 + Buffer.byteLength(store + prefix))
      : 0
  const used = (some: readonly Token[], size: (one: Token) => number) => {
    const growth = sum(
      Map.groupBy(counted(after), ({ name }) => name),
      ([name, items]) =>
        Math.max(0, sum(items, size) - sum(all, (one) => (one.name === name ? size(one) : 0))),
    )
    return growth === 0 ? 0 : sum(some, size) + growth
  }
  return firstExceeded('overloaded', [
    ['tokens of a team', used(team, () => 1), raised(limits.tokens)],
    ['tokens', used(all, () => 1), raised(limits.clusterTokens)],
    ['bytes of grants of a team', used(team, bytesOf), raised(limits.teamGrantBytes)],
    ['bytes of grants of a cluster', used(all, bytesOf), raised(limits.clusterGrantBytes)],
  ])
}

export function refuseSubject({ team }: Token, { tokens, limits }: Table): Refused | undefined {
  const subjects = tokens.filter(({ login, replaced }) => login && !replaced)
  return firstExceeded('quota-exceeded', [
    ['logins of a rule', subjects.filter((one) => one.team === team).length + 1, limits.ruleLogins],
    ['logins of a cluster', subjects.length + 1, limits.clusterLogins],
  ])
}

/** The sender of a write. Team and cluster limits do not apply to an admin. */
export type Sender = Ownership & {
  readonly hasShare: boolean
  readonly share: number | undefined
  readonly limits: Limits
}

type Session = Ownership & { readonly outcomes: ReadonlyMap<number, Outcome> }

const outcomeBytes = ({ outcomes }: Session) => sum(outcomes.values(), outcomeSize)

function sessionShares(sender: Sender, live: readonly Session[], more: number): Count[] {
  const { team, hasShare, share, limits } = sender
  const memory = (some: readonly Session[]) =>
    more + sum(some, (one) => 512 + 64 * one.outcomes.size + outcomeBytes(one))
  if (!hasShare) return []
  return [
    [
      'bytes of sessions of a subject',
      memory(live.filter((one) => isSameSubject(one, sender))),
      shareOfLimit(limits.teamSessionBytes, share),
    ],
    ['bytes of sessions of a team', memory(live.filter((one) => one.team === team)), limits.teamSessionBytes],
    ['bytes of sessions of a cluster', memory(live), limits.clusterSessionBytes],
  ]
}

export function refuseSession(sender: Sender, live: readonly Session[], limit: number): Refused | undefined {
  const own = live.filter(({ owner }) => owner === sender.owner)
  return firstExceeded('overloaded', [
    ...sessionShares(sender, live, 512),
    ['sessions of a principal', own.length + 1, limit],
  ])
}

export function refuseWrite(sender: Sender, session: Session, live: readonly Session[]): Refused | undefined {
  const { limits } = sender
  const own = live.filter(({ owner }) => owner === sender.owner)
  return firstExceeded('overloaded', [
    ['open writes of a principal', sum(own, ({ outcomes }) => outcomes.size) + 1, limits.tokenWrites],
    ['bytes of outcomes of a session', outcomeBytes(session) + 1, limits.sessionOutcomeBytes],
    ['bytes of outcomes of a principal', sum(own, outcomeBytes) + 1, limits.tokenOutcomeBytes],
    ...sessionShares({ ...sender, team: session.team }, live, 64),
  ])
}

export function refuseKey(sender: Sender, live: readonly Ownership[]): Refused | undefined {
  const { owner, team, hasShare, share, limits } = sender
  const count = (predicate: (one: Ownership) => boolean) => live.filter(predicate).length + 1
  return firstExceeded('overloaded', [
    ['idempotency keys of a principal', count((one) => one.owner === owner), limits.tokenIdempotencyKeys],
    [
      'idempotency keys of a subject',
      count((one) => isSameSubject(one, sender)),
      shareOfLimit(limits.teamIdempotencyKeys, share),
    ],
    [
      'idempotency keys of a team',
      hasShare ? count((one) => one.team === team) : 0,
      limits.teamIdempotencyKeys,
    ],
    ['idempotency keys of a cluster', hasShare ? live.length + 1 : 0, limits.clusterIdempotencyKeys],
  ])
}

export function refuseNewLease(
  sender: Ownership & Pick<Sender, 'share'>,
  leases: readonly Ownership[],
  limits: Limits,
): Refused | undefined {
  const own = leases.filter((one) => one.team === sender.team)
  return firstExceeded('quota-exceeded', [
    [
      'leases of a subject',
      leases.filter((one) => isSameSubject(one, sender)).length + 1,
      shareOfLimit(limits.leases['leases of a token'], sender.share),
    ],
    ['leases of a token', own.length + 1, limits.leases['leases of a token']],
    ['leases of the cluster', leases.length + 1, limits.leases['leases of the cluster']],
  ])
}

/**
 * Checks the limits on leased keys. `before` and `after` have the records of all stores. Only a count that
 * grows can exceed its limit.
 */
export function refuseLeased(
  { before, after }: Readonly<Record<'before' | 'after', readonly Records[]>>,
  leases: ReadonlyMap<string, Ownership>,
  { limits, tokens, author }: Pick<Table, 'limits' | 'tokens'> & { readonly author: string | undefined },
): Refused | undefined {
  const leased = (stores: readonly Records[]) =>
    stores.flatMap((records) =>
      [...records].flatMap(([key, { lease, value }]) =>
        lease === undefined ? [] : [{ key, value, lease, team: leases.get(lease)?.team }],
      ),
    )
  const old = leased(before)
  const present = leased(after)
  type Leased = (typeof present)[number]
  const count = (field: keyof Limits['leases'], size: (one: Leased) => number): Count => {
    const used = sum(present, size)
    return [field, used > sum(old, size) ? used : 0, limits.leases[field]]
  }
  const usage = (scope: 'a token' | 'the cluster', counts: (one: Leased) => boolean) => [
    count(`leased keys of ${scope}`, (one) => (counts(one) ? 1 : 0)),
    count(`leased key bytes of ${scope}`, (one) => (counts(one) ? one.key.length : 0)),
    count(`leased value bytes of ${scope}`, (one) => (counts(one) ? one.value.length : 0)),
  ]
  const named = (name: string | undefined) => tokens.find((one) => one.name === name && !one.replaced)
  const subjectCounts = ({ lease }: Leased): Count[] => {
    const owned = leases.get(lease)
    if (owned === undefined) return []
    const owner = named(nameOf(owned))
    const share = owner === undefined || owner.login ? (owner?.share ?? named(author)?.share) : undefined
    const sizes = {
      'leased keys': () => 1,
      'leased key bytes': (one: Leased) => one.key.length,
      'leased value bytes': (one: Leased) => one.value.length,
    }
    return (['leased keys', 'leased key bytes', 'leased value bytes'] as const).map((what) => {
      const size = (one: Leased) =>
        isSameSubject(leases.get(one.lease) ?? owned, owned) ? sizes[what](one) : 0
      const [, used, limit] = count(`${what} of a token`, size)
      return [`${what} of a subject`, used, shareOfLimit(limit, share)]
    })
  }
  return firstExceeded('quota-exceeded', [
    ...present.map(({ lease }) => count('keys of a lease', (one) => (one.lease === lease ? 1 : 0))),
    ...present.flatMap(subjectCounts),
    ...present.flatMap(({ team }) => usage('a token', (one) => one.team === team)),
    ...usage('the cluster', () => true),
  ])
}

function sizeOf(records: Records): Excess {
  return { maxKeys: records.size, maxBytes: sum(records, ([key, { value }]) => key.length + value.length) }
}

/** Returns how far a store exceeds its quotas. */
export function excessOf(records: Records, definition: StoreDefinition): Excess {
  const size = sizeOf(records)
  const beyond = (field: keyof Excess) => Math.max(0, size[field] - (definition[field] ?? size[field]))
  return { maxKeys: beyond('maxKeys'), maxBytes: beyond('maxBytes') }
}

/** Checks a store's quotas. `allowance` is added to the quotas if only the keys of locks grow. */
export function refuseQuota(
  { before, after }: Readonly<Record<'before' | 'after', Records>>,
  definition: StoreDefinition,
  allowance: Excess,
): Refused | undefined {
  if ((definition.maxKeys ?? definition.maxBytes) === undefined) return undefined
  const onlyLocks = [...after].every(
    ([key, { value, expires }]) =>
      value.length <= (before.get(key)?.value.length ?? -1) ||
      (key.includes('/.lock/') && expires !== undefined),
  )
  const old = sizeOf(before)
  const size = sizeOf(after)
  for (const field of ['maxKeys', 'maxBytes'] as const) {
    const limit = definition[field]
    if (limit !== undefined && size[field] > Math.max(old[field], limit + (onlyLocks ? allowance[field] : 0)))
      return { type: 'refused', code: 'quota-exceeded', limit, field }
  }
  return undefined
}

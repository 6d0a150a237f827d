// Issues token secrets to users (subjects) whose JWT has been verified. It runs on the node's own thread, so
// that all client threads share one cache of secrets.
//
// A repeated login gets the same secret during the first half of the secret's TTL. Otherwise a client that
// logs in again and again would fill the Raft log.

import type { Logger } from 'pino'
import { TrivetError } from '../../protocol/errors.ts'
import { describeHolders } from '../../protocol/upgrade.ts'
import type { Clock } from '../../runtime/clock.ts'
import { supports } from '../../store/model/features.ts'
import { isWithinMinter } from '../../store/model/grants.ts'
import { formatLimits } from '../../store/model/limits.ts'
import type { Outcome } from '../../store/model/outcomes.ts'
import { type WallTime, wallTimeOf } from '../../store/model/times.ts'
import { refusedFrom } from '../../store/model/token-expiry.ts'
import type { Principal } from '../../store/model/tokens.ts'
import { isSameQuota } from '../../store/model/user-quota.ts'
import { withDeadline } from '../model/waiters.ts'
import type { LocalNode, LoginCheck, LoginRequest, LoginResult, WaitOptions } from '../node-api.ts'
import { disputedStateError } from '../node-api.ts'
import { describeUnsupportedLimit, LoginRuleReviewer } from './rule-review.ts'

type IssuedSecret = Omit<LoginResult, 'isNew'> & {
  readonly hash: string
  /** The wall time at which half of the secret's TTL has passed. */
  readonly renewAt: number
}

type LoginNode = Pick<
  LocalNode,
  'id' | 'condition' | 'state' | 'time' | 'commandVersion' | 'cluster' | 'barrier' | 'execute'
>

/**
 * The timeout of a `logIn` command, in milliseconds. The command has its own deadline, because several
 * callers may wait for it.
 */
const commandTimeoutMs = 10_000

export class Logins {
  readonly #node: LoginNode
  readonly #clock: Clock
  readonly #ruleReviewer: LoginRuleReviewer
  /** The last secret issued to each user, by the name of the user's token. The oldest entry comes first. */
  readonly #issuedSecrets = new Map<string, IssuedSecret>()
  /**
   * The logins that are in progress, keyed by all fields of the request, so that equal logins share one
   * command.
   */
  readonly #pendingLogins = new Map<string, Promise<IssuedSecret>>()

  constructor(
    node: LoginNode,
    { clock, logger }: { readonly clock: Clock; readonly logger: Pick<Logger, 'warn'> },
  ) {
    this.#node = node
    this.#clock = clock
    this.#ruleReviewer = new LoginRuleReviewer({ node, clock, logger })
  }

  /** See `NodeApi.logIn`. */
  async logIn(request: LoginRequest, wait: WaitOptions): Promise<LoginResult> {
    // Catch up with the leader first. Otherwise this node may not know yet that the login rule's service
    // token exists, or that the user's last secret was revoked.
    await this.#node.barrier(wait)
    if (this.#node.condition.isDisputed) throw disputedStateError(this.#node.id)
    const minterHash = this.#serviceTokenHashOfRule(request.minter)
    // Start the background review of the tokens that this login rule has issued, even if this login is
    // refused below. The rule may have reached its limit of users, and the review makes space by expiring old
    // tokens.
    this.#ruleReviewer.start(request, minterHash)
    this.#requireSupportedLimits(request)
    const lastSecret = this.#reusableSecret(request)
    if (lastSecret !== undefined)
      return { secret: lastSecret.secret, expires: lastSecret.expires, isNew: false }
    const { minter, name, grants, ttl, forget, share, quota } = request
    const key = JSON.stringify([minter, name, grants, ttl, forget, share, quota])
    const runningLogin = this.#pendingLogins.get(key)
    const pendingLogin =
      runningLogin ?? this.#issueSecret(request, minterHash).finally(() => this.#pendingLogins.delete(key))
    this.#pendingLogins.set(key, pendingLogin)
    // A caller's timeout does not cancel the `logIn` command, so that the caller's next login can reuse the
    // secret.
    const { secret, expires } = await withDeadline(pendingLogin, wait, this.#clock, loginTimeoutError)
    return { secret, expires, isNew: runningLogin === undefined }
  }

  /** See `NodeApi.checkLogin`. */
  checkLogin(check: LoginCheck): void {
    const { minter, grants } = check
    const token = this.#node.state.token(this.#serviceTokenHashOfRule(minter))
    this.#requireSupportedLimits(check)
    if (token === undefined || !isWithinMinter({ type: 'component', grants }, token.principal))
      throw excessGrantsError(minter)
  }

  /**
   * Throws if the rule sets `share` or `quota`, and the cluster's version does not support that limit yet.
   * Ignoring the setting would let one user exhaust the limits of the whole rule.
   */
  #requireSupportedLimits(rule: LoginCheck): void {
    const problem = describeUnsupportedLimit(rule, this.#node.commandVersion)
    if (problem === undefined) return
    const upgradeBlockers = describeHolders(this.#node.cluster().upgrade?.holders ?? [])
    throw new TrivetError('not-ready', [problem, ...upgradeBlockers].join('; '))
  }

  /**
   * Returns the hash of the service token that creates the login rule's user tokens. Throws if that token may
   * not create tokens. The state machine checks this too, but it never sees a login that gets a cached
   * secret. The early check also keeps invalid commands out of the Raft log.
   */
  #serviceTokenHashOfRule(name: string): string {
    const { state } = this.#node
    const minter = state.token(state.hashOfToken(name) ?? '')
    if (minter?.principal.type === 'component' && minter.principal.mint && minter.mintedBy === undefined)
      return minter.hash
    throw unsuitableServiceTokenError(name)
  }

  get #now(): WallTime {
    return wallTimeOf(this.#node.time, this.#node.state.offsets)
  }

  #reusableSecret({ minter, name, grants, share, quota }: LoginRequest): IssuedSecret | undefined {
    const lastSecret = this.#issuedSecrets.get(name)
    if (lastSecret === undefined || this.#now >= lastSecret.renewAt) return undefined
    const token = this.#node.state.token(lastSecret.hash)
    if (token?.mintedBy !== minter || refusedFrom(token, this.#node.state.offsets) !== lastSecret.expires)
      return undefined
    if (token.share !== share || !isSameQuota(token.quota, quota)) return undefined
    return grantsAsText(token.principal) === grantsAsText({ type: 'component', grants })
      ? lastSecret
      : undefined
  }

  async #issueSecret(request: LoginRequest, token: string): Promise<IssuedSecret> {
    const { minter, secret, ...login } = request
    const deadline = this.#clock.monotonic() + commandTimeoutMs
    const { outcome } = await this.#node.execute({ type: 'logIn', token, ...login }, { deadline })
    if (outcome.type !== 'loggedIn') throw loginErrorOf(outcome, request, this.#node.commandVersion)
    const { expires } = outcome
    const now = this.#now
    const issuedSecret = { secret, hash: login.hash, expires, renewAt: (now + expires) / 2 }
    this.#issuedSecrets.delete(login.name)
    for (const [name, { renewAt }] of this.#issuedSecrets) {
      if (renewAt > now && this.#issuedSecrets.size < formatLimits.clusterLogins) break
      this.#issuedSecrets.delete(name)
    }
    this.#issuedSecrets.set(login.name, issuedSecret)
    return issuedSecret
  }
}

function loginTimeoutError(): TrivetError {
  return new TrivetError('outcome-unknown', 'The login did not finish in time: log in again')
}

function grantsAsText(principal: Principal): string {
  return JSON.stringify(principal, ['grants', 'store', 'access', 'prefix'])
}

function unsuitableServiceTokenError(name: string): TrivetError {
  return new TrivetError(
    'access-denied',
    `The login rule ${name} needs a service token of that name which may mint: an admin must run "trivet token create ${name} --mint --store STORE"`,
  )
}

function excessGrantsError(name: string): TrivetError {
  return new TrivetError(
    'access-denied',
    `The login rule ${name} grants more than the token ${name} has: update one of them`,
    { field: 'grants' },
  )
}

function loginErrorOf(outcome: Outcome, { minter, name }: LoginRequest, commandVersion: number): Error {
  if (outcome.type !== 'refused') return new Error(`a login had the unexpected outcome ${outcome.type}`)
  const { code, field, limit } = outcome
  const error = (message: string) => new TrivetError(code, message, { field, limit })
  switch (code) {
    case 'unauthenticated':
      // The rule's service token was rotated or revoked while this login was running. A retry will succeed or
      // get the exact error.
      return new TrivetError('outcome-unknown', `The token ${minter} changed during the login: log in again`)
    case 'access-denied':
      return field === 'grants' ? excessGrantsError(minter) : unsuitableServiceTokenError(minter)
    case 'token-exists':
      return error(`The name ${name} belongs to a token that is no login of ${minter}: revoke that token`)
    case 'quota-exceeded': {
      // The error advises a shorter `forget`, the setting that expires the tokens of inactive users. That
      // setting affects existing tokens only after the cluster's upgrade, so advise finishing the upgrade
      // too.
      const upgradeAdvice = supports(commandVersion, 'subjectShares') ? '' : "finish the cluster's upgrade, "
      return error(
        field === 'logins of a rule'
          ? `The rule ${minter} can have at most ${limit} subjects: revoke their tokens, or ${upgradeAdvice}give the rule a shorter "forget" and wait that long`
          : `All login rules together can have at most ${limit} subjects: revoke their tokens, or ${upgradeAdvice}give the largest rules a shorter "forget" and wait that long after their next login`,
      )
    }
    case 'overloaded':
      return error(`There must be at most ${limit} ${field}: revoke tokens that are not needed`)
    default:
      return error(
        'A login must have a name of 1 to 63 printable characters, and durations from 1ms to 3650d',
      )
  }
}

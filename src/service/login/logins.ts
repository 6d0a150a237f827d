// Exchanges a JWT for a Trivet secret, by the login rules of the configuration file. The JWT is verified on
// the thread that serves the client.

import type { LoginRule } from '../../node/config/config-logins.ts'
import { withDeadline } from '../../node/model/waiters.ts'
import type { LoginResult, WaitOptions } from '../../node/node-api.ts'
import { type ErrorCode, type ErrorDetails, TrivetError } from '../../protocol/errors.ts'
import { type LoginExplanation, loginLimits } from '../../protocol/login.ts'
import { wallTimeOf } from '../../store/model/times.ts'
import type { Admin } from '../admin.ts'
import { type ServiceContext, ServicePart } from '../context.ts'
import { type Permit, requireRole } from '../permit.ts'
import { requireTrivetError } from '../refusals.ts'
import { explanationOf } from './explanation.ts'
import { IssuerKeys } from './issuer-keys.ts'
import { printableJson } from './printable-json.ts'
import { type SubjectToken, tokenOfSubject } from './subject.ts'
import { type JwtVerification, JwtVerifier } from './verifier.ts'

const noSuchRuleReason = 'this node has no such rule'

/**
 * The error for a refused login. Its `reason` goes only into the node's log and not to the client, because
 * the client is not authenticated.
 */
export class LoginRefusal extends TrivetError {
  readonly reason: string

  constructor(
    code: ErrorCode,
    detail: string,
    { reason, ...details }: ErrorDetails & { readonly reason: string },
  ) {
    super(code, detail, details)
    this.reason = reason
  }
}

type ActiveRule = {
  readonly rule: LoginRule
  readonly issuerKeys: IssuerKeys
  waitingLoginCount: number
  /**
   * The rate limit's current one-second window: when it ends, and the names of the tokens that have logged in
   * during it.
   */
  rateLimitWindow?: { readonly endsAt: number; readonly tokenNames: Set<string> }
}

export class JwtLogins extends ServicePart {
  readonly #admin: Admin
  readonly #verifier = new JwtVerifier(
    {
      realTime: () => this.node.realTime(),
      clusterTime: () => wallTimeOf(this.node.time, this.node.state.offsets),
    },
    this.clock,
  )
  #rulesByName = new Map<string, ActiveRule>()

  constructor(context: ServiceContext, admin: Admin, rules: readonly LoginRule[]) {
    super(context)
    this.#admin = admin
    this.setRules(rules)
  }

  /**
   * Replaces the login rules. An issuer that is still in use keeps its cached keys, because it may be
   * unreachable now.
   */
  setRules(rules: readonly LoginRule[]): void {
    const issuerIdOf = ({ issuer }: LoginRule) => JSON.stringify(issuer)
    const keysByIssuer = new Map(
      Array.from(this.#rulesByName.values(), ({ rule, issuerKeys }) => [issuerIdOf(rule), issuerKeys]),
    )
    this.#rulesByName = new Map()
    for (const rule of rules) {
      const issuerKeys = keysByIssuer.get(issuerIdOf(rule)) ?? new IssuerKeys(rule.issuer, this.clock)
      keysByIssuer.set(issuerIdOf(rule), issuerKeys)
      this.#rulesByName.set(rule.name, { rule, issuerKeys, waitingLoginCount: 0 })
    }
  }

  /**
   * Verifies a JWT by the login rule `name`, and returns a secret for the JWT's subject. Rejects with
   * `unauthenticated` if the rule refuses the JWT, with `not-ready` while the signing key or the time is
   * unknown, and with `overloaded` above the rule's rate limit. Also rejects with the errors of
   * `Admin.logIn`.
   */
  async login(name: string, jwt: string, wait: WaitOptions): Promise<LoginResult & SubjectToken> {
    const activeRule = this.#rulesByName.get(name)
    if (activeRule === undefined) throw loginRefusedError(noSuchRuleReason)
    const verification = await this.#verify(activeRule, jwt, wait)
    // The rules may have been reloaded during the verification. The login then starts again, because the new
    // rule may refuse this JWT.
    if (this.#rulesByName.get(name) !== activeRule) return this.login(name, jwt, wait)
    if (verification.type !== 'admitted')
      throw verification.type === 'refused'
        ? loginRefusedError(verification.reason)
        : cannotVerifyYetError(this.node.id, verification.reason)
    const { token } = verification
    this.#enforceRateLimit(activeRule, token)
    return { ...token, ...(await this.#logIn(activeRule.rule, token, wait)) }
  }

  /**
   * Tells an admin how `login` would treat the JWT at this node. This creates nothing, and does not count
   * against the rule's rate limit.
   */
  async explain(permit: Permit, name: string, jwt: string): Promise<LoginExplanation> {
    requireRole(permit.token, 'admin')
    const activeRule = this.#rulesByName.get(name)
    if (activeRule === undefined) return explanationOf({ type: 'refused', reason: noSuchRuleReason })
    const verification = await this.#verify(activeRule, jwt, permit)
    if (verification.type !== 'admitted') return explanationOf(verification)
    try {
      await this.node.checkLogin({
        minter: name,
        grants: verification.token.grants,
        share: activeRule.rule.share,
        quota: activeRule.rule.quota,
      })
      return explanationOf(verification)
    } catch (error) {
      const { code, detail } = requireTrivetError(error)
      if (code !== 'access-denied' && code !== 'not-ready') throw error
      return explanationOf({ type: code === 'not-ready' ? 'undecided' : 'refused', reason: detail })
    }
  }

  /**
   * Returns the name of the token that `RULE:SUBJECT` stands for, or undefined if there is no such rule. The
   * name is computed, because the readable parts of two subjects' names may be equal.
   */
  async tokenNameOf(plainName: string): Promise<string | undefined> {
    const [, ruleName = '', subject = ''] = /^([^:]+):([^\p{Cs}]+)$/u.exec(plainName) ?? []
    const activeRule = this.#rulesByName.get(ruleName)
    // A token's full name must keep working while its issuer is unreachable.
    if (activeRule === undefined || /~[\w-]{22}$/.test(subject)) return undefined
    const iss = await activeRule.issuerKeys.issuerClaim().catch((cause: unknown) => {
      throw new TrivetError(
        'not-ready',
        `The issuer of the login rule ${ruleName} does not answer: give the token's full name`,
        { cause },
      )
    })
    return tokenOfSubject(activeRule.rule, { iss, subject }).name
  }

  /**
   * Throws if too many subjects have logged in by this rule within the current second. Only verified subjects
   * count, and each counts once. So an attacker cannot use up the limit with forged JWTs, or by sending one
   * valid JWT in a loop.
   */
  #enforceRateLimit(activeRule: ActiveRule, { name }: SubjectToken): void {
    const limit = loginLimits.perSecond
    const now = this.clock.monotonic()
    if (activeRule.rateLimitWindow === undefined || now >= activeRule.rateLimitWindow.endsAt)
      activeRule.rateLimitWindow = { endsAt: now + 1000, tokenNames: new Set() }
    const { tokenNames } = activeRule.rateLimitWindow
    if (tokenNames.size === limit && !tokenNames.has(name))
      throw new TrivetError(
        'overloaded',
        `At most ${limit} subjects of a rule may log in per second: try again later`,
        { limit },
      )
    tokenNames.add(name)
  }

  async #logIn(
    { name: minter, ttl, forget, share, quota }: LoginRule,
    { name, grants, subject }: SubjectToken,
    wait: WaitOptions,
  ): Promise<LoginResult> {
    try {
      return await this.#admin.logIn({ minter, name, grants, ttl, forget, share, quota }, wait)
    } catch (error) {
      const { code, detail, field, limit, status } = requireTrivetError(error)
      // If the write of a login has an unknown outcome, the client gets a timeout error and may retry. The
      // first attempt may have created a secret, but that is harmless, because nobody has received the
      // secret.
      if (code === 'outcome-unknown')
        throw new TrivetError('deadline-exceeded', 'The login was not decided in time: try again')
      if (status >= 500) throw error
      throw new LoginRefusal(code, detail, {
        field,
        limit,
        reason: `${printableJson(subject)} gets no secret: ${detail}`,
      })
    }
  }

  /**
   * Verifies a JWT. Rejects with `overloaded` while too many JWTs of the rule wait, and with
   * `deadline-exceeded` when the caller's time is up.
   */
  async #verify(activeRule: ActiveRule, jwt: string, wait: WaitOptions): Promise<JwtVerification> {
    const limit = loginLimits.waiting
    if (activeRule.waitingLoginCount >= limit)
      throw new TrivetError('overloaded', `At most ${limit} logins of a rule may wait: try again later`, {
        limit,
      })
    activeRule.waitingLoginCount += 1
    const verification = this.#verifier.verify(jwt, activeRule.rule, activeRule.issuerKeys).finally(() => {
      activeRule.waitingLoginCount -= 1
    })
    return withDeadline(verification, wait, this.clock, timeoutError)
  }
}

function timeoutError(): TrivetError {
  return new TrivetError('deadline-exceeded', 'The JWT was not checked in time: its issuer may be slow')
}

function loginRefusedError(reason: string): LoginRefusal {
  const detail = `The login was refused: an admin finds the reason in the node's log, or with "trivet login --explain"`
  return new LoginRefusal('unauthenticated', detail, { reason })
}

function cannotVerifyYetError(node: string, reason: string): LoginRefusal {
  const detail = `The JWT cannot be checked yet: try again, or see the log of ${node}`
  return new LoginRefusal('not-ready', detail, { reason })
}

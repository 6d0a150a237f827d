// Exchanges a JWT for a secret, by the rules of the configuration file. The JWT is checked on the client's thread.

import { decodeProtectedHeader, errors, jwtVerify } from 'jose'
import type { LoginRule } from '../../node/config/config-logins.ts'
import type { LoggedIn, WaitOptions } from '../../node/node-api.ts'
import { within } from '../../node/replica/waiters.ts'
import { type ErrorCode, type ErrorDetails, TrivetError } from '../../protocol/errors.ts'
import { loginLimits } from '../../protocol/login.ts'
import type { Admin } from '../admin.ts'
import { type ServiceContext, ServicePart } from '../context.ts'
import { expected } from '../refusals.ts'
import { IssuerKeys, type KeySet, shown } from './issuer-keys.ts'
import { type SubjectToken, tokenOf } from './subject.ts'

/** Only those with a public key. With HMAC, whoever can check a signature can make one. */
const algorithms = 'RS256 RS384 RS512 PS256 PS384 PS512 ES256 ES384 ES512 EdDSA Ed25519'.split(' ')

/** How far the issuer's clock may differ from the cluster's time. */
const toleranceSeconds = 30

/** Signatures are checked by the threads that also sync the log, so forged JWTs must not fill their queue. */
const maxChecks = 2

/** A refusal that gets a line in the node's log. A sender who has proved nothing is not told the `reason`. */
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

type Served = {
  readonly rule: LoginRule
  readonly keys: IssuerKeys
  waiting: number
  /** The names of the tokens that have logged in during the second that lasts `until`. */
  second?: { readonly until: number; readonly names: Set<string> }
}

export class JwtLogins extends ServicePart {
  readonly #admin: Admin
  #rules = new Map<string, Served>()
  #checks = 0
  readonly #queue: (() => void)[] = []

  constructor(context: ServiceContext, admin: Admin, rules: readonly LoginRule[]) {
    super(context)
    this.#admin = admin
    this.setRules(rules)
  }

  /** Replaces the rules. An issuer that stays keeps its keys, because it may be unreachable now. */
  setRules(rules: readonly LoginRule[]): void {
    const idOf = ({ issuer }: LoginRule) => JSON.stringify(issuer)
    const issuers = new Map(Array.from(this.#rules.values(), ({ rule, keys }) => [idOf(rule), keys]))
    this.#rules = new Map()
    for (const rule of rules) {
      const keys = issuers.get(idOf(rule)) ?? new IssuerKeys(rule.issuer, this.clock)
      issuers.set(idOf(rule), keys)
      this.#rules.set(rule.name, { rule, keys, waiting: 0 })
    }
  }

  /**
   * Returns a secret of the subject's token. Rejects with `unauthenticated` for a JWT that the rule does not admit, with `not-ready`
   * without the issuer's keys, with `overloaded` beyond the rule's rate, and like `Admin.logIn`.
   */
  async login(name: string, jwt: string, wait: WaitOptions): Promise<LoggedIn & SubjectToken> {
    const served = this.#rules.get(name)
    if (served === undefined) throw refused('this node has no such rule')
    if (served.waiting >= loginLimits.waiting) {
      const limit = loginLimits.waiting
      throw new TrivetError('overloaded', `At most ${limit} logins of a rule may wait: try again later`, {
        limit,
      })
    }
    const token = await within(this.#verify(served, jwt), wait, this.clock, tooLate)
    // The rules may have been reloaded to keep this very subject out.
    if (this.#rules.get(name) !== served) return this.login(name, jwt, wait)
    this.#count(served, token)
    return { ...token, ...(await this.#logIn(served.rule, token, wait)) }
  }

  /** Counts subjects, so that neither forged JWTs nor one JWT in a loop keep others out. Throws beyond the rule's rate. */
  #count(served: Served, { name }: SubjectToken): void {
    const [limit, now] = [loginLimits.perSecond, this.clock.monotonic()]
    if (served.second === undefined || now >= served.second.until)
      served.second = { until: now + 1000, names: new Set() }
    const { names } = served.second
    if (names.size === limit && !names.has(name))
      throw new TrivetError(
        'overloaded',
        `At most ${limit} subjects of a rule may log in per second: try again later`,
        { limit },
      )
    names.add(name)
  }

  async #logIn(
    { name: minter, ttl, forget }: LoginRule,
    { name, grants, subject }: SubjectToken,
    wait: WaitOptions,
  ): Promise<LoggedIn> {
    try {
      return await this.#admin.logIn({ minter, name, grants, ttl, forget }, wait)
    } catch (error) {
      const { code, detail, field, limit, status } = expected(error)
      // A secret that nobody has received does nothing, so the client may simply try again.
      if (code === 'outcome-unknown')
        throw new TrivetError('deadline-exceeded', 'The login was not decided in time: try again')
      if (status >= 500) throw error
      throw new LoginRefusal(code, detail, {
        field,
        limit,
        reason: `${shown(subject)} gets no secret: ${detail}`,
      })
    }
  }

  async #verify(served: Served, jwt: string): Promise<SubjectToken> {
    served.waiting += 1
    try {
      const { rule } = served
      const keys = await served.keys.keysFor(keyIdOf(jwt)).catch(({ message }: Error) => {
        const detail = `The keys of the rule's issuer are not available: the log of ${this.node.id} says why`
        throw new LoginRefusal('not-ready', detail, { reason: message })
      })
      // Every pod has a token with that audience, and whoever receives it can use it at the API server.
      if (rule.issuer.type === 'kubernetes' && rule.audience === keys.issuer)
        throw new Error("the rule's audience is that of the API server: project a token with another one")
      return tokenOf(rule, await this.#claimsOf(jwt, keys, rule.audience))
    } catch (error) {
      throw error instanceof LoginRefusal ? error : refused(reasonOf(error))
    } finally {
      served.waiting -= 1
    }
  }

  async #claimsOf(jwt: string, { issuer, find }: KeySet, audience: string) {
    if (this.#checks < maxChecks) this.#checks += 1
    else await new Promise<void>((resolve) => this.#queue.push(resolve))
    try {
      const time = { currentDate: new Date(this.node.time), clockTolerance: toleranceSeconds }
      return (await jwtVerify(jwt, find, { ...time, algorithms, issuer, audience, requiredClaims: ['exp'] }))
        .payload
    } finally {
      const next = this.#queue.shift()
      if (next === undefined) this.#checks -= 1
      else next()
    }
  }
}

function tooLate(): TrivetError {
  return new TrivetError('deadline-exceeded', 'The JWT was not checked in time: its issuer may be slow')
}

/** Throws for a JWT that is not worth a fetch of keys. */
function keyIdOf(jwt: string): unknown {
  if (jwt.length > loginLimits.jwtBytes)
    throw new Error(`the JWT has more than ${loginLimits.jwtBytes} bytes`)
  const { alg, kid } = decodeProtectedHeader(jwt)
  if (alg === undefined || !algorithms.includes(alg))
    throw new Error(`the algorithm ${shown(alg)} is not allowed`)
  return kid
}

function reasonOf(error: unknown): string {
  const isClaim = error instanceof errors.JWTClaimValidationFailed || error instanceof errors.JWTExpired
  if (isClaim) return `${error.message}: it is ${shown(error.payload[error.claim])}`
  // A message of the library may quote a header.
  return (error instanceof Error ? error.message : String(error)).slice(0, 1000)
}

function refused(reason: string): LoginRefusal {
  return new LoginRefusal('unauthenticated', "The login was refused: the node's log says why", { reason })
}

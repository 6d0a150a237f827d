// Applies a login rule's current settings to the tokens that the rule has already issued. The review shortens
// their expiry to the setting `forget`, and warns of other differences. A login starts the review, because
// the node's thread learns of a rule only through logins.

import type { Logger } from 'pino'
import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { maxExpiredLogins } from '../../store/model/bounds.ts'
import { supports } from '../../store/model/features.ts'
import type { TokenRow } from '../../store/model/tokens.ts'
import { isSameQuota } from '../../store/model/user-quota.ts'
import { grantBytesOf } from '../../store/tables/tokens.ts'
import type { LocalNode, LoginRequest } from '../node-api.ts'

type ReviewOptions = {
  readonly node: Pick<LocalNode, 'state' | 'time' | 'commandVersion' | 'execute'>
  readonly clock: Pick<Clock, 'monotonic'>
  readonly logger: Pick<Logger, 'warn'>
}

type ReviewedLoginRule = Pick<LoginRequest, 'minter' | 'forget' | 'share' | 'quota'>

type LoginRuleReview = Pick<ReviewedLoginRule, 'forget' | 'share' | 'quota'> & {
  readonly startedAt: number
  isRunning: boolean
  /** The warnings about the rule that were already logged, so that they are not repeated. */
  loggedWarnings: readonly string[]
}

/**
 * An unchanged rule is reviewed at most once in this many milliseconds, because a review reads all its
 * tokens.
 */
const reviewIntervalMs = 10_000

const commandTimeoutMs = 10_000

/**
 * Limits the work of one `expireLogins` command: the grants of its tokens total about this many bytes. The
 * grants matter because applying the command rewrites each token's row, which contains them.
 */
const maxBatchGrantBytes = 1024 * 1024

export class LoginRuleReviewer {
  readonly #options: ReviewOptions
  /** The last review of each rule, by the rule's name. */
  readonly #reviews = new Map<string, LoginRuleReview>()

  constructor(options: ReviewOptions) {
    this.#options = options
  }

  /**
   * Starts a review of the rule's tokens in the background, if one is due. `minterHash` is the hash of the
   * service token that creates those tokens.
   */
  start({ minter, forget, share, quota }: ReviewedLoginRule, minterHash: string): void {
    const now = this.#options.clock.monotonic()
    const lastReview = this.#reviews.get(minter)
    const isSameRule =
      lastReview !== undefined &&
      lastReview.forget === forget &&
      lastReview.share === share &&
      isSameQuota(lastReview.quota, quota)
    if (isSameRule && (lastReview.isRunning || now - lastReview.startedAt < reviewIntervalMs)) return
    const review = {
      forget,
      share,
      quota,
      startedAt: now,
      isRunning: true,
      loggedWarnings: isSameRule ? lastReview.loggedWarnings : [],
    }
    this.#reviews.set(minter, review)
    this.#runReview(minter, minterHash, review)
      .catch((error: unknown) => {
        if (error instanceof TrivetError && error.code === 'shutting-down') return
        this.#options.logger.warn(
          { rule: minter, err: error },
          `Some earlier tokens of the login rule ${minter} do not follow its "forget" yet: a later login continues with them`,
        )
      })
      .finally(() => {
        review.isRunning = false
      })
  }

  async #runReview(minter: string, minterHash: string, review: LoginRuleReview): Promise<void> {
    const { node, clock, logger } = this.#options
    const { forget, share, quota } = review
    const tokens = node.state.loginsOf(minter)
    const now = node.time
    const latestAllowedExpiry = now + (forget ?? Number.POSITIVE_INFINITY)
    const longLivedTokens = tokens.filter(
      ({ expires = Number.POSITIVE_INFINITY }) => expires > latestAllowedExpiry,
    )
    const isUpgraded = supports(node.commandVersion, 'subjectShares')
    const activeTokens = tokens.filter(({ secrets }) => (secrets?.[0]?.expires ?? 0) > now)
    const unsupportedLimit = describeUnsupportedLimit({ minter, share, quota }, node.commandVersion)

    const warnings: string[] = []
    if (unsupportedLimit !== undefined) warnings.push(unsupportedLimit)
    if (!isUpgraded && longLivedTokens.length > 0) warnings.push(forgetNeedsUpgradeWarning(minter))
    if (isUpgraded && activeTokens.some((token) => token.share !== share))
      warnings.push(differentLimitsWarning(minter, 'share'))
    if (unsupportedLimit === undefined && activeTokens.some((token) => !isSameQuota(token.quota, quota)))
      warnings.push(differentLimitsWarning(minter, 'quota'))
    for (const warning of warnings)
      if (!review.loggedWarnings.includes(warning)) logger.warn({ rule: minter }, warning)
    review.loggedWarnings = warnings

    if (!isUpgraded || forget === undefined) return
    for (const names of batchesOf(longLivedTokens)) {
      // Stop if the rule has changed meanwhile, because the new rule may let tokens live longer.
      if (this.#reviews.get(minter) !== review) return
      const command = { type: 'expireLogins', token: minterHash, names, forget } as const
      const { outcome } = await node.execute(command, { deadline: clock.monotonic() + commandTimeoutMs })
      if (outcome.type === 'refused') throw new Error(`the step was refused with ${outcome.code}`)
    }
  }
}

/** Splits tokens into batches of names, one batch for each `expireLogins` command. */
function* batchesOf(tokens: readonly TokenRow[]): Generator<readonly string[], void> {
  let names: string[] = []
  let grantBytes = 0
  for (const { name, principal } of tokens) {
    names.push(name)
    grantBytes += grantBytesOf(principal)
    if (names.length < maxExpiredLogins && grantBytes < maxBatchGrantBytes) continue
    yield names
    names = []
    grantBytes = 0
  }
  if (names.length > 0) yield names
}

/** Says why a rule admits nobody at this command version, or returns undefined if its limits are supported. */
export function describeUnsupportedLimit(
  { minter, share, quota }: Omit<ReviewedLoginRule, 'forget'>,
  commandVersion: number,
): string | undefined {
  if (share !== undefined && !supports(commandVersion, 'subjectShares'))
    return limitNeedsUpgradeWarning(minter, 'share')
  if (quota !== undefined && !supports(commandVersion, 'userQuotas'))
    return limitNeedsUpgradeWarning(minter, 'quota')
  return undefined
}

function limitNeedsUpgradeWarning(rule: string, setting: 'share' | 'quota'): string {
  return `The login rule ${rule} has "${setting}", so it admits nobody before the cluster's upgrade has ended: upgrade every node and end --hold-upgrade, or remove "${setting}"`
}

function forgetNeedsUpgradeWarning(rule: string): string {
  return `"forget" ends the earlier tokens of the login rule ${rule} only after the cluster's upgrade has ended: upgrade every node and end --hold-upgrade, or revoke those tokens`
}

function differentLimitsWarning(rule: string, setting: 'share' | 'quota'): string {
  return `Some subjects of the login rule ${rule} have logged in with another "${setting}" than this node has: unless you have just changed it, give every node the same rule`
}

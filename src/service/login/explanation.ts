// Explains to an admin why a login rule accepts or refuses a JWT, without logging anybody in.

import type { LoginRule } from '../../node/config/config-logins.ts'
import type { LoginExplanation } from '../../protocol/login.ts'
import type { Clock } from '../../runtime/clock.ts'
import { asWallTime } from '../../store/model/times.ts'
import { IssuerKeys } from './issuer-keys.ts'
import { type JwtVerification, JwtVerifier } from './verifier.ts'

export function explanationOf(verification: JwtVerification): LoginExplanation {
  if (verification.type !== 'admitted') return { verdict: verification.type, reason: verification.reason }
  const { subject, name, grants } = verification.token
  return { verdict: 'admitted', subject, token: name, grants }
}

/**
 * Tests a login rule against a JWT without a cluster. The calling process fetches the issuer's keys itself,
 * and uses its own clock. No node is involved, so nobody can use this test to make a node fetch a URL.
 *
 * A real login also checks that the rule's service token may create the subject's token. This test skips that
 * check.
 */
export async function testRuleAgainstJwt(
  rule: LoginRule,
  jwt: string,
  clock: Clock,
): Promise<LoginExplanation> {
  const time = asWallTime(clock.wall())
  const verifier = new JwtVerifier(
    { clusterTime: () => time, realTime: async () => ({ earliest: time, latest: time }) },
    clock,
  )
  return explanationOf(await verifier.verify(jwt, rule, new IssuerKeys(rule.issuer, clock)))
}

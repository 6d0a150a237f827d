// Derives the name and the grants of a subject's token from the verified claims of a JWT.

import { hash } from 'node:crypto'
import type { LoginRule } from '../../node/config/config-logins.ts'
import {
  encodedSubjectPlaceholder,
  fillInSubject,
  hasSubjectPlaceholder,
  isReservedSubject,
  subjectPlaceholder,
} from '../../node/config/subject-prefixes.ts'
import { loginLimits } from '../../protocol/login.ts'
import { maxNameLength } from '../../store/model/names.ts'
import type { Grant } from '../../store/model/tokens.ts'
import type { Claims } from './claims.ts'
import { printableJson } from './printable-json.ts'

export type SubjectToken = {
  readonly subject: string
  readonly name: string
  readonly grants: readonly Grant[]
}

/**
 * Returns the name and grants of the token that the rule gives to the JWT's subject. Throws if the claim
 * `sub` is not acceptable; the message is meant for the operator.
 */
export function subjectTokenOf(rule: LoginRule, claims: Claims): SubjectToken {
  return tokenOfSubject(rule, { iss: claims['iss'], subject: subjectOf(claims, rule.grants) })
}

/** Like `subjectTokenOf`, but does not check the subject, which must only be well-formed Unicode. */
export function tokenOfSubject(
  rule: LoginRule,
  { iss, subject }: { readonly iss: unknown; readonly subject: string },
): SubjectToken {
  const grants = rule.grants.map((grant) =>
    grant.prefix === undefined ? grant : { ...grant, prefix: fillInSubject(grant.prefix, subject) },
  )
  // The token's name contains a hash of its grants, so that a change of the grants gives the subject a new
  // token. The grants are sorted first, so that merely reordering them in the configuration file keeps the
  // name.
  const sortedGrantTexts = grants
    .map(({ store, access, prefix = '' }) => `${store} ${access} ${prefix}`)
    .sort()
  // The hash in the token's name also covers the URL of the signing keys, because two issuers may use the
  // same `iss`, as two Kubernetes clusters do.
  const keySetUrls = rule.issuer.type === 'keys' ? [rule.issuer.keys] : []
  const digest = hash('sha256', JSON.stringify([iss, subject, sortedGrantTexts, ...keySetUrls]), 'buffer')
  const nameSuffix = `~${digest.toString('base64url', 0, 16)}`
  // Slashes are replaced, because the name is part of the URL path that revokes the token, and proxies may
  // refuse or normalize slashes.
  const namePrefix = `${rule.name}:${subject.replace(/[^\w:@.|-]/gu, '_')}`
  return { subject, name: namePrefix.slice(0, maxNameLength - nameSuffix.length) + nameSuffix, grants }
}

function subjectOf({ sub }: Claims, grants: readonly Grant[]): string {
  const { subjectBytes } = loginLimits
  // Refuse control characters, and unpaired UTF-16 surrogates. UTF-8 encodes every unpaired surrogate as the
  // same bytes, so two different subjects could get the same key prefix.
  if (typeof sub !== 'string' || !/^[^\p{Cc}\p{Cs}]+$/u.test(sub) || Buffer.byteLength(sub) > subjectBytes)
    throw new Error(
      `sub must be a text of 1 to ${subjectBytes} bytes without control characters, but is ${printableJson(sub)}`,
    )
  if (sub.includes('/') && grants.some(({ prefix }) => prefix?.includes(subjectPlaceholder)))
    throw new Error(
      `the subject ${printableJson(sub)} could leave its prefix: use ${encodedSubjectPlaceholder} in the rule`,
    )
  if (grants.some(hasSubjectPlaceholder) && isReservedSubject(sub))
    throw new Error(`the subject ${printableJson(sub)} could leave its prefix`)
  return sub
}

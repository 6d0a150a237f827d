// From the verified claims of a JWT to the name and the grants of its subject's token.

import { hash } from 'node:crypto'
import { hasSubject, type LoginRule, subjectMark } from '../../node/config/config-logins.ts'
import { loginLimits } from '../../protocol/login.ts'
import { lockSegment } from '../../protocol/undo.ts'
import { maxNameLength } from '../../store/model/names.ts'
import type { Grant } from '../../store/model/types.ts'
import { shown } from './issuer-keys.ts'

type Claims = Readonly<Record<string, unknown>>

export type SubjectToken = {
  readonly subject: string
  readonly name: string
  readonly grants: readonly Grant[]
}

/** Throws the reason for the operator if the rule does not admit these claims. */
export function tokenOf(rule: LoginRule, claims: Claims): SubjectToken {
  const subject = subjectOf(claims, rule.grants.some(hasSubject))
  for (const [claim, values] of rule.require) {
    const value = Object.hasOwn(claims, claim) ? claims[claim] : undefined
    // A larger number has lost digits, so that it equals its neighbours.
    const isExact = typeof value === 'string' || typeof value === 'boolean' || Number.isSafeInteger(value)
    if (!isExact || !values.includes(String(value)))
      throw new Error(
        `the claim ${claim} of ${shown(subject)} is ${shown(value)}, which the rule does not list`,
      )
  }
  const grants = rule.grants.map((grant) =>
    grant.prefix === undefined ? grant : { ...grant, prefix: grant.prefix.split(subjectMark).join(subject) },
  )
  // Sorted, so that another order in the file keeps the identities.
  const granted = grants.map(({ store, access, prefix = '' }) => `${store} ${access} ${prefix}`).sort()
  const digest = hash('sha256', JSON.stringify([claims['iss'], subject, granted]), 'buffer')
  const end = `~${digest.toString('base64url', 0, 16)}`
  // Without slashes, because the name stands in the path that revokes it, and proxies may refuse or resolve those.
  const start = `${rule.name}:${subject.replace(/[^\w:@.|-]/gu, '_')}`
  return { subject, name: start.slice(0, maxNameLength - end.length) + end, grants }
}

function subjectOf({ sub }: Claims, isInPrefix: boolean): string {
  const { subjectBytes } = loginLimits
  // A lone surrogate has the same bytes in a key as any other.
  if (typeof sub !== 'string' || !/^[^\p{Cc}\p{Cs}]+$/u.test(sub) || Buffer.byteLength(sub) > subjectBytes)
    throw new Error(
      `sub must be a text of 1 to ${subjectBytes} bytes without control characters, but is ${shown(sub)}`,
    )
  if (isInPrefix && (sub.includes('/') || sub === '.' || sub === '..' || `/${sub}/` === lockSegment))
    throw new Error(`the subject ${shown(sub)} could leave its prefix`)
  return sub
}

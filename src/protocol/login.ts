// The limits and responses of logins, which the server and its clients share.

import * as Type from './json-schema.ts'
import { Grant } from './tokens.ts'

export const loginLimits = {
  rules: 100,
  /**
   * The maximum length of a login rule's name. It is short, because the name of a login's token contains both
   * the rule's name and the subject.
   */
  ruleLength: 24,
  jwtBytes: 16 * 1024,
  /** The longest subject (`sub` claim) of a JWT, in bytes. OpenID Connect sets this limit. */
  subjectBytes: 255,
  /** The most different subjects that may log in by one login rule per second, on each thread. */
  perSecond: 500,
  /** The most logins by one login rule that may wait for their JWT to be verified, on each thread. */
  waiting: 1000,
} as const

export const LoggedIn = Type.Object(
  {
    secret: Type.String(),
    expires: Type.String({ format: 'date-time', description: 'When the secret expires' }),
    time: Type.String({ format: 'date-time', description: "The cluster's time, by which it expires" }),
  },
  { title: 'LoggedIn', description: "A secret of the subject's token. Every node accepts it" },
)

export const LoginExplanation = Type.Object(
  {
    /**
     * The result of the login check. `undecided` means that the node cannot check the JWT now, for example
     * because it cannot fetch the issuer's keys. A login would then get `not-ready`.
     */
    verdict: Type.Enum(['admitted', 'refused', 'undecided'], { title: 'LoginVerdict' }),
    /** The first condition that failed. Absent if the JWT is admitted. */
    reason: Type.Optional(Type.String({ description: 'The first condition that failed' })),
    /** The `sub` of an admitted JWT. */
    subject: Type.Optional(Type.String({ description: 'The `sub` of an admitted JWT' })),
    /** The name of the subject's token. */
    token: Type.Optional(Type.String({ description: "The name of the subject's token" })),
    /** The grants of that token, with the subject filled in. */
    grants: Type.Optional(Type.Array(Grant)),
  },
  { title: 'LoginExplanation', description: 'Whether a login rule accepts a JWT' },
)

/** Says whether a login rule accepts a JWT, and with which grants, or why it refuses the JWT. */
export type LoginExplanation = Type.Static<typeof LoginExplanation>

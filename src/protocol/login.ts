// What server and clients agree on about logins: the response, and the limits.

import * as Type from './json-schema.ts'

export const loginLimits = {
  rules: 100,
  /** The name of a rule leaves room for the subject in the name of a token. */
  ruleLength: 24,
  jwtBytes: 16 * 1024,
  /** That of OpenID Connect. */
  subjectBytes: 255,
  /** The subjects of one rule that log in on one thread in a second. */
  perSecond: 500,
  /** The logins of one rule that wait for their check on one thread. */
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

// Tests that a JWT's expiry is checked against real time, even while the cluster time or one clock is wrong.

import { expect, it } from 'vitest'
import { systemClock } from '../../../src/runtime/clock.ts'
import { IssuerKeys } from '../../../src/service/login/issuer-keys.ts'
import { JwtVerifier } from '../../../src/service/login/verifier.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { inSeconds, keysPath, TestIssuer } from '../../support/jwt-issuer.ts'

/**
 * How many hours each clock is ahead. `voters` are the two middle clocks of the voters. If `issuer` is
 * absent, the issuer sends no `Date` header.
 */
type Clocks = {
  readonly voters?: readonly [number, number]
  readonly cluster: number
  readonly issuer?: number
}

/** Returns the verification results for a valid JWT, an expired JWT, and a JWT that is not valid yet. */
async function resultsAt({ voters, cluster, issuer: ahead }: Clocks): Promise<readonly string[]> {
  const timeOf = (hours: number) => asWallTime(Date.now() + hours * 3_600_000)
  using issuer = await TestIssuer.start()
  issuer.handlers = {
    [keysPath]: (_, response) => {
      response.sendDate = false
      if (ahead !== undefined) response.setHeader('date', new Date(timeOf(ahead)).toUTCString())
      response.end(JSON.stringify({ keys: issuer.keys.map(({ jwk }) => jwk) }))
    },
  }
  const range = voters && { earliest: timeOf(voters[0]), latest: timeOf(voters[1]) }
  const clock = systemClock()
  const verifier = new JwtVerifier({ clusterTime: () => timeOf(cluster), realTime: async () => range }, clock)
  const rule = issuer.rule('web')
  const keys = new IssuerKeys(rule.issuer, clock)
  return await Promise.all(
    [0, -3000, 3000].map(async (start) => {
      const jwt = await issuer.sign({ nbf: inSeconds(start), exp: inSeconds(start + 900) })
      return (await verifier.verify(jwt, rule, keys)).type
    }),
  )
}

it.each<[string, Clocks]>([
  ['the clocks were set forward', { voters: [0, 0], cluster: -1 }],
  ['the clocks were set back', { voters: [0, 0], cluster: 1 }],
  ["the issuer's web server is ahead", { voters: [0, 0], cluster: 0, issuer: 1 }],
  ['one of two voters is ahead', { voters: [0, 1], cluster: 0, issuer: 0 }],
  ['one of two voters has just fallen behind', { voters: [-1, 0], cluster: 0 }],
  ['one of two voters has always been behind', { voters: [-1, 0], cluster: -1, issuer: 0 }],
  [
    "one of two voters is behind, and a cache keeps the issuer's keys",
    { voters: [-1, 0], cluster: 0, issuer: -1 },
  ],
])(
  'a login accepts a valid JWT, and refuses one outside its validity period, even if one of the clocks is wrong: %s',
  async (_, clocks) => {
    expect(await resultsAt(clocks)).toEqual(['admitted', 'refused', 'refused'])
  },
)

it("a node neither accepts nor refuses a JWT while it lacks the voters' clock readings, which it needs to check the expiry", async () => {
  expect(await resultsAt({ cluster: 0, issuer: 0 })).toEqual(['undecided', 'undecided', 'undecided'])
})

// Tests which token and key prefix the subject of a JWT gets.

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { TestIssuer } from '../../support/jwt-issuer.ts'
import { serve, startIssuer, startNode, stopNode, wholeStoreGrants } from './login-server.ts'

beforeAll(startNode)
afterAll(stopNode)

describe('a login, given the subject of a JWT', () => {
  it('percent-encodes the subject for {sub:encoded}, so that a subject with a slash gets its own key prefix', async () => {
    const issuer = await startIssuer()
    const grants = [{ ...wholeStoreGrants[0], prefix: 'users/{sub:encoded}/' }]
    const { tokenOf, tryLogin } = await serve(issuer.rule('web', { grants }))
    const table = { a: 'a', 'a/b': 'a%2Fb', 'a%2Fb': 'a%252Fb', '../a': '..%2Fa', '{sub}': '%7Bsub%7D' }
    for (const [sub, encoded] of Object.entries(table))
      expect((await tokenOf(issuer.sign({ sub }))).grants[0]?.prefix).toBe(`users/${encoded}/`)
    for (const sub of ['.', '..', '.lock'])
      expect(await tryLogin(issuer.sign({ sub }))).toMatch('could leave its prefix')
  })

  it('refuses a subject that is not a valid string, or that could leave its key prefix', async () => {
    const issuer = await startIssuer()
    const { tryLogin } = await serve(issuer.rule('web'))
    for (const sub of [
      '',
      undefined,
      null,
      7,
      ['ann'],
      {},
      'x'.repeat(256),
      'é'.repeat(128),
      'a\nb',
      'a\0',
      '\ud800',
    ])
      expect(await tryLogin(issuer.sign({ sub }))).toMatch(
        'unauthenticated: sub must be a text of 1 to 255 bytes',
      )
    for (const sub of ['ann/cart', '/', '.', '..', '.lock'])
      expect(await tryLogin(issuer.sign({ sub }))).toMatch('could leave its prefix')
  })

  it('gives each subject its own token and prefix, however long or unusual the subject is', async () => {
    const issuer = await startIssuer()
    const { tokenOf } = await serve(issuer.rule('web'), issuer.rule('other', { grants: wholeStoreGrants }))
    const subjects = [
      'ann',
      'anna',
      'Ann',
      'ä',
      'ö',
      '😀',
      'a b',
      '$&',
      "$'",
      '{sub}',
      '{sub:encoded}',
      'x'.repeat(254),
      'x'.repeat(255),
    ]
    const tokens = await Promise.all(subjects.map((sub) => tokenOf(issuer.sign({ sub }))))
    expect(new Set(tokens.map(({ name }) => name)).size).toBe(subjects.length)
    expect(tokens.map(({ grants }) => grants[0]?.prefix)).toEqual(subjects.map((sub) => `users/${sub}/`))
    // These subjects get equal grants, and the readable parts of their token names are equal too.
    const alike = ['ä', 'Ä', 'x'.repeat(254), 'x'.repeat(255)]
    const others = await Promise.all(alike.map((sub) => tokenOf(issuer.sign({ sub }), 'other')))
    expect(new Set(others.map(({ name }) => name)).size).toBe(alike.length)
  })

  it('gives a user a different token if the issuer or the grants change, but not if the grants are only reordered', async () => {
    const issuer = await startIssuer()
    const another = await startIssuer()
    const grants = ['a/{sub}/', 'b/{sub}/'].map((prefix) => ({ ...wholeStoreGrants[0], prefix }))
    const { tokenOf, service } = await serve()
    const nameAt = async (at: TestIssuer, granted: typeof grants) => {
      service.logins.setRules([at.rule('web', { grants: granted })])
      return (await tokenOf(at.sign())).name
    }
    const first = await nameAt(issuer, grants)
    expect(await nameAt(issuer, grants.toReversed())).toBe(first)
    expect(await nameAt(issuer, grants.slice(1))).not.toBe(first)
    expect(issuer.requests).toHaveLength(2)
    expect(await nameAt(another, grants)).not.toBe(first)
  })
})

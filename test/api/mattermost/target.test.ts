// Tests how the key and the token are parsed from the head of a Mattermost request.

import { IncomingMessage } from 'node:http'
import { Socket } from 'node:net'
import { describe, expect, it } from 'vitest'
import { secretOf } from '../../../src/api/mattermost/secret.ts'
import { describePrefixError, parseMattermostTarget } from '../../../src/api/mattermost/target.ts'

const base = '/plugins/com.mattermost.apps/api/v1/kv'

/** Returns the key as `/v1` names it, or the type of the target if it names no key. */
function keyOfPath(path: string): string | undefined {
  const target = parseMattermostTarget(path)
  return target?.type === 'key' ? target.key.toString() : target?.type
}

describe('a path', () => {
  it.each([
    ['/key', 'key'],
    ['/prefix/key', 'prefix/key'],
    ['/prefix%2Fkey', 'prefix/key'],
    ['/Key', 'Key'],
    ['/a%20b/c+d', 'a b/c+d'],
    ['/%E2%82%AC', '€'],
    ['/key?access_token=a/b', 'key'],
    // Prefixes are padded with spaces to two bytes, so trailing spaces in a short prefix do not count.
    ['/A/key', 'A/key'],
    ['/A%20/key', 'A/key'],
    ['/%20%20/key', 'key'],
    ['/%20/key', 'key'],
    ['/%20A/key', ' A/key'],
    // These prefixes are too long for padding, so each is a namespace of its own.
    ['/my-app/key', 'my-app/key'],
    ['/AB%20/key', 'AB /key'],
    // Spaces in the key itself are significant.
    ['/%20', ' '],
    ['/A/%20', 'A/ '],
    ['/...', '...'],
  ])('a path of the Mattermost API is decoded to the key that it names: %s gives %j', (rest, key) => {
    expect(keyOfPath(base + rest)).toBe(key)
  })

  it.each([
    '',
    '/',
    '/key/',
    '//key',
    '/prefix//key',
    '/a/b/c',
    '/a%2Fb/c',
    '/%2F',
    '/.',
    '/..',
    '/%2E%2E',
    '/../key',
    '/prefix/.',
  ])(
    'a path of the Mattermost API names no key if it has an empty segment, a dot segment or too many segments: %j',
    (rest) => {
      expect(keyOfPath(base + rest)).toBe('nothing')
    },
  )

  it.each(['/%', '/%4', '/%zz', '/%ff', '/ä'])(
    'a path of the Mattermost API is malformed if it is not percent-encoded UTF-8: %s',
    (rest) => {
      expect(keyOfPath(base + rest)).toBe('malformed')
    },
  )

  it('the Mattermost API recognizes its base path when it is percent-encoded, or part of an absolute URL', () => {
    expect(keyOfPath(base.replace('kv', '%6Bv').concat('/key'))).toBe('key')
    expect(keyOfPath(`http://site.example${base}/key`)).toBe('key')
  })

  it.each(['/v1/stores/default/keys/a', '/', `${base}x/key`, `/x${base}/key`, '/plugins/%ff', '*'])(
    'the Mattermost API ignores a request target outside its base path: %s',
    (path) => {
      expect(parseMattermostTarget(path)).toBeUndefined()
    },
  )
})

describe('a key prefix of the Mattermost API', () => {
  it.each([
    ['/key', undefined],
    ['/AB/key', undefined],
    ['/%20%20/key', undefined],
    ['/ABC/key', 'prefix "ABC" is longer than the limit of 2 ASCII characters'],
    ['/%E2%82%AC/key', 'prefix "€" is longer than the limit of 2 ASCII characters'],
    ['/%20%20%20/key', 'prefix "   " is longer than the limit of 2 ASCII characters'],
    ['/a%22%5C%0A%01/key', 'prefix "a\\"\\\\\\n\\x01" is longer than the limit of 2 ASCII characters'],
  ])(
    'in strict mode, a key prefix is an error only if it has more than two bytes: %s gives %j',
    (rest, error) => {
      const target = parseMattermostTarget(base + rest)
      if (target?.type !== 'key') throw new Error('no key')
      expect(describePrefixError(target)).toBe(error)
    },
  )
})

describe('the token', () => {
  function request(headers: Readonly<Record<string, string>>, query = ''): IncomingMessage {
    const message = new IncomingMessage(new Socket())
    message.url = `${base}/key${query}`
    Object.assign(message.headers, headers)
    return message
  }

  it.each([['Bearer'], ['BEARER'], ['bearer'], ['token'], ['Token']])(
    'is read from an Authorization header with the scheme Bearer or token, in any letter case: %s',
    (scheme) => {
      expect(secretOf(request({ authorization: `${scheme} abc` }))).toBe('abc')
    },
  )

  it('prefers the token in the Authorization header to the cookie, and the cookie to the query', () => {
    const cookie = 'a=1; MMAUTHTOKEN=of-the-cookie; MMUSERID=u'
    const query = '?x=1&access_token=of-the-query&access_token=second'
    expect(secretOf(request({ authorization: 'Bearer abc', cookie }, query))).toBe('abc')
    expect(secretOf(request({ authorization: 'Basic abc', cookie }, query))).toBe('of-the-cookie')
    expect(secretOf(request({ cookie: 'MMAUTHTOKEN="quoted"' }))).toBe('quoted')
    expect(secretOf(request({}, query))).toBe('of-the-query')
  })

  it('a request has no token if its token fields are empty, or if it has only headers such as Mattermost-User-Id', () => {
    const cookie = 'XMMAUTHTOKEN=a; MMAUTHTOKEN=; MMAUTHTOKEN'
    expect(secretOf(request({ authorization: 'Bearer ', cookie }, '?access_token='))).toBeUndefined()
    expect(secretOf(request({ 'mattermost-user-id': 'u1', 'mattermost-session-id': 's' }))).toBeUndefined()
  })

  it('ignores the token in the cookie of a cross-site request', () => {
    const cookie = 'MMAUTHTOKEN=abc'
    expect(secretOf(request({ cookie, 'sec-fetch-site': 'cross-site' }))).toBeUndefined()
    expect(secretOf(request({ cookie, 'sec-fetch-site': 'same-origin' }))).toBe('abc')
  })
})

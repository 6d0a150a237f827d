// The REST contract tests for a single key: its value, its conditions, its expiry, and its encoding in a
// path.

import { describe, expect, test } from 'vitest'
import { bootstrapRecord } from '../../support/bootstrap.ts'
import { dayInAYear } from '../../support/times.ts'
import type { ContractFixture } from './contract.ts'

export function describeKeys({ as, expectProblem, put, url }: ContractFixture): void {
  describe('a key', () => {
    test('a value is read back with the same bytes and content type', async () => {
      const bytes = Uint8Array.from({ length: 256 }, (_, index) => index)
      const set = await as('PUT', '/v1/stores/default/keys/bytes', {
        body: bytes,
        headers: { 'content-type': 'image/x-Thing; q="a;b"' },
      })
      expect(set.status).toBe(201)
      expect(set.json).toMatchObject({ created: true, changed: true })
      expect(set.headers.etag).toBe(`"${set.json['revision']}"`)
      const read = await as('GET', '/v1/stores/default/keys/bytes')
      expect(read.status).toBe(200)
      expect([...read.body]).toEqual([...bytes])
      expect(read.headers).toMatchObject({
        'content-type': 'image/x-Thing; q="a;b"',
        'content-length': '256',
        etag: set.headers.etag,
        'x-content-type-options': 'nosniff',
        'content-security-policy': 'sandbox',
        'cache-control': 'private, no-cache, no-transform',
      })
    })

    test('HEAD of a key returns the same headers as GET, without the value', async () => {
      await put('/v1/stores/default/keys/headed', 'hello')
      const head = await as('HEAD', '/v1/stores/default/keys/headed')
      const get = await as('GET', '/v1/stores/default/keys/headed')
      const { date: _d, 'trivet-request': _r, ...headers } = get.headers
      expect(head.status).toBe(200)
      expect(head.headers).toMatchObject(headers)
      expect(head.body.length).toBe(0)
      const missing = await as('HEAD', '/v1/stores/default/keys/not-there')
      expect(missing.status).toBe(404)
      expect(missing.headers['trivet-error']).toBe('no-such-key')
    })

    test('a value may be empty, and gets a default content type', async () => {
      await put('/v1/stores/default/keys/empty', '')
      const read = await as('GET', '/v1/stores/default/keys/empty')
      expect(read).toMatchObject({ status: 200, text: '' })
      expect(read.headers['content-type']).toBe('application/octet-stream')
      expect(read.headers['content-length']).toBe('0')
    })

    test('the response to a PUT distinguishes a new key, a changed value and an unchanged value', async () => {
      const path = '/v1/stores/default/keys/thrice'
      const first = await as('PUT', path, { body: 'a' })
      const second = await as('PUT', path, { body: 'a' })
      const third = await as('PUT', path, { body: 'b' })
      expect([first.status, second.status, third.status]).toEqual([201, 200, 200])
      expect(second.json).toMatchObject({ created: false, changed: false })
      expect(third.json).toMatchObject({ created: false, changed: true })
      expect(Number(third.json['revision'])).toBeGreaterThan(Number(second.json['revision']))
    })

    test('DELETE succeeds whether or not the key exists, and says which was the case', async () => {
      await put('/v1/stores/default/keys/doomed', 'x')
      const first = await as('DELETE', '/v1/stores/default/keys/doomed')
      const second = await as('DELETE', '/v1/stores/default/keys/doomed')
      expect(first).toMatchObject({ status: 200, json: { deleted: true } })
      expect(second).toMatchObject({ status: 200, json: { deleted: false } })
      expectProblem(await as('GET', '/v1/stores/default/keys/doomed'), 404, 'no-such-key')
    })

    test('a write reports its timing and its revision in headers', async () => {
      const set = await as('PUT', '/v1/stores/default/keys/timed', { body: 'x' })
      expect(set.headers['server-timing']).toMatch(
        /^forward;dur=[\d.]+, queue;dur=[\d.]+, fsync;dur=[\d.]+, quorum;dur=[\d.]+, apply;dur=[\d.]+$/,
      )
      expect(Number(set.headers['trivet-revision'])).toBeGreaterThanOrEqual(Number(set.json['revision']))
      const gone = await as('DELETE', '/v1/stores/default/keys/timed')
      expect(gone.headers['server-timing']).toMatch(/^forward;dur=/)
    })

    test.each([
      ['a/b', 'a%2Fb'],
      ['%61', 'a'],
      ['a+b', 'a%2Bb'],
      ['%C3%A4', '%c3%a4'],
      ['a//b', 'a%2F/b'],
      ['.../...', '%2E../..%2e'],
      ['-', '%2D'],
      ['x%20y%00z', 'x%20y%00z'],
      ['keys/keys/x', 'keys%2Fkeys%2Fx'],
    ])(
      'two paths that differ only in their percent-encoding name the same key: %s and %s',
      async (one, other) => {
        const revision = await put(`/v1/stores/default/keys/${one}`, one)
        const read = await as('GET', `/v1/stores/default/keys/${other}`)
        expect(read).toMatchObject({ status: 200, text: one, headers: { etag: `"${revision}"` } })
      },
    )

    test.each([
      ['a%252Fb', 'a%2Fb'],
      ['e%CC%81', '%C3%A9'],
      ['A', 'a'],
      ['a/', 'a'],
    ])(
      'paths that differ in case, Unicode form, a trailing slash or double encoding name different keys: %s and %s',
      async (one, other) => {
        await put(`/v1/stores/default/keys/two-${one}`, 'one')
        await put(`/v1/stores/default/keys/two-${other}`, 'other')
        expect(await as('GET', `/v1/stores/default/keys/two-${one}`)).toMatchObject({ text: 'one' })
      },
    )

    test('a key has at most 4,096 bytes, counted after percent-decoding', async () => {
      const longest = '%C3%A4'.repeat(2048)
      await put(`/v1/stores/default/keys/${longest}`, 'long')
      expect(await as('GET', `/v1/stores/default/keys/${longest}`)).toMatchObject({ text: 'long' })
      const longer = await as('PUT', `/v1/stores/default/keys/${longest}x`, { body: 'x' })
      expectProblem(longer, 400, 'invalid-key', 'key')
      expect(longer.json).toMatchObject({ limit: 4096, actual: 4097 })
    })

    test.each([
      '',
      '.',
      '..',
      'a/./b',
      'a/../b',
      '%2E%2E',
      '%2e',
      'a%2F..',
      '..%2Fa',
      '%FF',
      '%C3',
      '%ED%A0%80',
      '%',
      'a%2',
      'a%zz',
      'a#b',
    ])(
      'a key in a path gets 400 if it is empty, badly encoded, or has a segment . or ..: %j',
      async (key) => {
        for (const method of ['GET', 'PUT', 'DELETE']) {
          expectProblem(await as(method, `/v1/stores/default/keys/${key}`), 400, 'invalid-key', 'key')
        }
      },
    )

    test('a key is found when the request target is an absolute URL, as proxies send it', async () => {
      await put('/v1/stores/default/keys/a%2Fproxied', 'yes')
      const read = await as('GET', `${url()}/v1/stores/default/keys/a%2Fproxied?consistency=stale`)
      expect(read).toMatchObject({ status: 200, text: 'yes' })
    })
  })

  describe('a condition', () => {
    const path = '/v1/stores/default/keys/conditional'

    test('If-Match matches the current revision, even in a list or as a proxy has changed it', async () => {
      for (const form of ['"R"', 'W/"R"', '"R-gzip"', '"R-br"', '"x", "R"', ' "1" ,, W/"R" ', '*']) {
        const revision = await put(path, form)
        const answer = await as('PUT', path, {
          body: 'next',
          headers: { 'if-match': form.replace('R', String(revision)) },
        })
        expect(answer.status, form).toBe(200)
      }
    })

    test('a write whose condition fails gets 412 with the current revision', async () => {
      const revision = await put(path, 'here')
      for (const headers of [
        { 'if-match': '"1"' },
        { 'if-match': '"foreign"' },
        { 'if-match': `"${revision - 1}-gzip"` },
        { 'if-match': `"${revision}-foreign"` },
        { 'if-match': `"0${revision}"` },
        { 'if-none-match': '*' },
      ]) {
        for (const method of ['PUT', 'DELETE']) {
          const answer = await as(method, path, { body: 'x', headers })
          expectProblem(answer, 412, 'condition-failed')
          expect(answer.json['revision']).toBe(revision)
          expect(answer.headers.etag).toBeUndefined()
        }
      }
      const absent = await as('DELETE', '/v1/stores/default/keys/absent', { headers: { 'if-match': '*' } })
      expectProblem(absent, 412, 'condition-failed')
      expect(absent.json['revision']).toBe(0)
    })

    test('a PUT with If-None-Match: * creates a key only if it is absent', async () => {
      await as('DELETE', path)
      const create = { body: 'x', headers: { 'if-none-match': '*' } }
      expect((await as('PUT', path, create)).status).toBe(201)
      expect((await as('PUT', path, create)).status).toBe(412)
    })

    test('a read with If-None-Match gets 304 if the client has the current revision', async () => {
      const revision = await put(path, 'known')
      for (const tag of [
        `"${revision}"`,
        `W/"${revision}"`,
        `"${revision}-gzip"`,
        `"a", "${revision}"`,
        '*',
      ]) {
        const answer = await as('GET', path, { headers: { 'if-none-match': tag } })
        expect(answer).toMatchObject({ status: 304, text: '', headers: { etag: `"${revision}"` } })
        expect(answer.headers['cache-control']).toBe('private, no-cache, no-transform')
      }
      expect((await as('HEAD', path, { headers: { 'if-none-match': '*' } })).status).toBe(304)
      const other = await as('GET', path, { headers: { 'if-none-match': `"${revision + 1}"` } })
      expect(other).toMatchObject({ status: 200, text: 'known' })
    })

    test.each(['GET', 'HEAD'])(
      'a read of a key ignores the headers If-Modified-Since, If-Range and Range: %s',
      async (method) => {
        await put(path, 'stands')
        const headers = {
          'if-modified-since': 'Sat, 21 Nov 2099 22:14:27 GMT',
          'if-range': '"1"',
          range: 'bytes=1-2',
        }
        const answer = await as(method, path, { headers })
        expect(answer).toMatchObject({ status: 200, text: method === 'GET' ? 'stands' : '' })
        expect((await as(method, '/v1/me', { headers })).status).toBe(method === 'GET' ? 200 : 405)
      },
    )

    test.each([
      ['GET', path, { 'if-match': '"1"' }, 'if-match'],
      ['GET', path, { 'if-unmodified-since': 'Sat, 21 Nov 2026 22:14:27 GMT' }, 'if-unmodified-since'],
      ['PUT', path, { 'if-modified-since': 'Sat, 21 Nov 2026 22:14:27 GMT' }, 'if-modified-since'],
      ['DELETE', path, { 'if-range': '"1"' }, 'if-range'],
      ['PUT', path, { 'if-unmodified-since': 'Sat, 21 Nov 2026 22:14:27 GMT' }, 'if-unmodified-since'],
      ['PUT', path, { 'if-none-match': '"1"' }, 'if-none-match'],
      ['PUT', path, { 'if-match': '1' }, 'if-match'],
      ['PUT', path, { 'if-match': '' }, 'if-match'],
      ['PUT', path, { 'if-match': '"1", *' }, 'if-match'],
      ['PUT', path, { 'if-match': '"1" "2"' }, 'if-match'],
      ['GET', path, { 'if-none-match': 'w/"1"' }, 'if-none-match'],
      ['GET', '/v1/stores/default/keys/absent', { 'if-none-match': 'x' }, 'if-none-match'],
      ['GET', '/v1/stores/default/keys', { 'if-none-match': '*' }, 'if-none-match'],
      ['GET', '/v1/me', { 'if-match': '*' }, 'if-match'],
    ])(
      'a request with an unsupported or malformed conditional header gets 400: %s %s with %j',
      async (method, target, headers, field) => {
        await put(path, 'stands')
        expectProblem(
          await as(method, target, { headers: headers as Record<string, string> }),
          400,
          'invalid-request',
          field,
        )
      },
    )
  })

  describe('a value', () => {
    test("a value may be as large as its store's limit, but no larger", async () => {
      expect((await as('PUT', '/v1/stores/small/keys/k', { body: '0123456789' })).status).toBe(201)
      const over = await as('PUT', '/v1/stores/small/keys/k', { body: '0123456789a' })
      expectProblem(over, 413, 'value-too-large')
      expect(over.json).toMatchObject({ limit: 10, actual: 11 })
      const large = new Uint8Array(bootstrapRecord.valueBytes).fill(7)
      expect((await as('PUT', '/v1/stores/default/keys/large', { body: large })).status).toBe(201)
      expect((await as('GET', '/v1/stores/default/keys/large')).body.equals(large)).toBe(true)
    })

    test.each([
      'nonsense',
      'text/',
      'text/plain; charset',
      `text/${'x'.repeat(255)}`,
      'text/plain; a="b',
      'text/pläin',
    ])('a PUT with an invalid Content-Type gets 400: %s', async (type) => {
      const answer = await as('PUT', '/v1/stores/default/keys/typed', {
        body: 'x',
        headers: { 'content-type': type },
      })
      expectProblem(answer, 400, 'invalid-request', 'content-type')
    })

    test.each([
      'application/x-www-form-urlencoded',
      'application/json',
      'multipart/form-data; boundary=x',
      'text/plain;',
    ])('a PUT stores its body without parsing it, whatever the Content-Type: %s', async (type) => {
      const set = await as('PUT', '/v1/stores/default/keys/any', {
        body: '{]',
        headers: { 'content-type': type },
      })
      expect(set.status).toBeLessThan(300)
      const read = await as('GET', '/v1/stores/default/keys/any')
      expect(read).toMatchObject({ text: '{]', headers: { 'content-type': type } })
    })

    test('a PUT with a Content-Encoding is rejected', async () => {
      const answer = await as('PUT', '/v1/stores/default/keys/zipped', {
        body: 'x',
        headers: { 'content-encoding': 'gzip' },
      })
      expectProblem(answer, 415, 'unsupported-media-type', 'content-encoding')
    })
  })

  describe('a counter', () => {
    const counter = '/v1/stores/default/keys/counter'
    const json = { 'content-type': 'application/json' }

    test('an increment treats a missing key as 0, and adds 1 or the given delta', async () => {
      const first = await as('POST', `${counter}/increment`)
      expect(first).toMatchObject({ status: 200, json: { value: '1', revision: expect.any(Number) } })
      expect(first.headers.etag).toBe(`"${first.json['revision']}"`)
      expect(first.headers['server-timing']).toMatch(/^forward;dur=/)
      for (const [body, value] of [
        ['{}', '2'],
        ['{"delta":40}', '42'],
        ['{"delta":-43}', '-1'],
        ['{"delta":"9223372036854775807"}', '9223372036854775806'],
        ['{"delta":"-9223372036854775808"}', '-2'],
      ]) {
        const answer = await as('POST', `${counter}/increment`, { body, headers: json })
        expect(answer, body).toMatchObject({ status: 200, json: { value } })
      }
      expect(await as('GET', counter)).toMatchObject({
        text: '-2',
        headers: { 'content-type': 'text/plain' },
      })
    })

    test('an increment accepts an empty body with any Content-Type', async () => {
      for (const [at, type] of ['application/json', 'application/x-www-form-urlencoded', 'a/b'].entries()) {
        const headers = { 'content-type': type }
        const answer = await as('POST', `${counter}/bare/increment`, { body: '', headers })
        expect(answer, type).toMatchObject({ status: 200, json: { value: String(at + 1) } })
        const other = await as('POST', `${counter}/bare/increment`, { body: 'delta=2', headers })
        expect(other.status, type).toBe(type === 'application/json' ? 400 : 415)
      }
    })

    test("an increment keeps the key's content type, and rejects non-numbers and overflow", async () => {
      await put(`${counter}/typed`, '5', { 'content-type': 'application/json' })
      await as('POST', `${counter}/typed/increment`)
      expect(await as('GET', `${counter}/typed`)).toMatchObject({
        text: '6',
        headers: { 'content-type': 'application/json' },
      })
      for (const wrong of ['five', '', '5 ', '0x5', '1.5', '9223372036854775808']) {
        await put(`${counter}/wrong`, wrong)
        expectProblem(await as('POST', `${counter}/wrong/increment`), 409, 'not-a-number')
      }
      await put(`${counter}/full`, '9223372036854775807')
      expectProblem(await as('POST', `${counter}/full/increment`), 409, 'overflow')
      expect((await as('GET', `${counter}/full`)).text).toBe('9223372036854775807')
    })

    test.each([
      ['{"delta":1.5}', 'delta'],
      ['{"delta":"1.5"}', 'delta'],
      ['{"delta":"9223372036854775808"}', 'delta'],
      ['{"delta":9007199254740993}', 'delta'],
      ['{"delta":true}', 'delta'],
      ['{"ttl":"soon"}', 'ttl'],
      ['{"ttl":5}', 'ttl'],
      ['{"by":5}', 'by'],
      ['null', 'body'],
      ['[]', 'body'],
      ['{', 'body'],
    ])('an increment with an invalid body gets 400 that names the invalid field: %s', async (body, field) => {
      const answer = await as('POST', `${counter}/increment`, { body, headers: json })
      expectProblem(answer, 400, 'invalid-request', field)
    })

    test('an increment sets a TTL only when it creates the key', async () => {
      const body = '{"ttl":"1h"}'
      await as('POST', `${counter}/mortal/increment`, { body, headers: json })
      const expires = (await as('GET', `${counter}/mortal`)).headers['trivet-expires']
      expect(expires).toMatch(/^\d{4}-/)
      await as('POST', `${counter}/mortal/increment`, { body: '{"ttl":"9h"}', headers: json })
      expect((await as('GET', `${counter}/mortal`)).headers['trivet-expires']).toBe(expires)
    })

    test('an increment supports conditions, and counts once when it is retried', async () => {
      const path = `${counter}/once`
      const absent = { 'if-none-match': '*' }
      expect((await as('POST', `${path}/increment`, { headers: absent })).status).toBe(200)
      expectProblem(await as('POST', `${path}/increment`, { headers: absent }), 412, 'condition-failed')
      const headers = { 'idempotency-key': 'counter-1' }
      const first = await as('POST', `${path}/increment`, { headers })
      const again = await as('POST', `${path}/increment`, { headers })
      expect(again).toMatchObject({ text: first.text, headers: { 'idempotency-replayed': 'true' } })
      expect((await as('GET', path)).text).toBe('2')
      const other = await as('POST', `${path}/increment`, {
        body: '{"delta":2}',
        headers: { ...json, ...headers },
      })
      expectProblem(other, 422, 'idempotency-key-reused')
    })

    test.each([
      ['counter/path/increment', 'counter/path'],
      ['counter%2Fcoded%2Fincrement', 'counter/coded'],
      ['counter-slash%2F/increment', 'counter-slash/'],
      ['counter-twice/increment/increment', 'counter-twice/increment'],
      ['--/increment', '--'],
    ])(
      'a POST to KEY/increment increments KEY, even if KEY contains slashes or ends in /increment: %s gives %s',
      async (path, key) => {
        expect((await as('POST', `/v1/stores/default/keys/${path}`)).json).toMatchObject({ value: '1' })
        expect((await as('GET', `/v1/stores/default/keys/${encodeURIComponent(key)}`)).text).toBe('1')
      },
    )

    test.each(['increment', '/increment', '%2Fincrement', 'a/../increment', '%FF/increment'])(
      'an increment gets 400 if its path has no valid key before /increment: %s',
      async (path) => {
        const answer = await as('POST', `/v1/stores/default/keys/${path}`)
        expectProblem(answer, 400, 'invalid-key', 'key')
      },
    )
  })

  describe('a TTL', () => {
    const path = '/v1/stores/default/keys/mortal'
    const expiresIn = async (target = path): Promise<number | undefined> => {
      const text = (await as('GET', target)).headers['trivet-expires']
      return text === undefined ? undefined : Date.parse(String(text)) - Date.now()
    }

    test('a TTL is set by a PUT, returned with the key, and cleared by the next PUT', async () => {
      await as('PUT', `${path}?ttl=1h`, { body: 'x' })
      expect(await expiresIn()).toBeGreaterThan(3_500_000)
      expect(await expiresIn()).toBeLessThan(3_610_000)
      const { json } = await as('GET', '/v1/stores/default/keys?prefix=mortal')
      expect(json['keys']).toMatchObject([{ key: 'mortal', expires: expect.stringMatching(/Z$/) }])
      await as('PUT', path, { body: 'x' })
      expect(await expiresIn()).toBeUndefined()
      await as('PUT', `${path}?ttl=none`, { body: 'x' })
      expect(await expiresIn()).toBeUndefined()
    })

    test("a key's expiry may be given as an absolute time", async () => {
      const day = dayInAYear()
      const expiresAt = `${day}T07:08:09.123Z`
      await as('PUT', `${path}?expires=${expiresAt}`, { body: 'x' })
      expect((await as('GET', path)).headers['trivet-expires']).toBe(expiresAt)
      for (const query of [`expires=${day}`, `expires=${expiresAt}&ttl=1h`]) {
        expectProblem(await as('PUT', `${path}?${query}`, { body: 'x' }), 400, 'invalid-request', 'expires')
      }
    })

    test("a touch changes a key's TTL without a new revision", async () => {
      const revision = await put(path, 'x')
      const touched = await as('POST', `${path}/touch?ttl=30m`)
      expect(touched).toMatchObject({ status: 200, json: { expires: expect.stringMatching(/Z$/) } })
      const read = await as('GET', path)
      expect(read.headers).toMatchObject({ etag: `"${revision}"`, 'trivet-expires': touched.json['expires'] })
      expect((await as('POST', `${path}/touch?ttl=none`)).json).toEqual({})
      expect(await expiresIn()).toBeUndefined()
      expectProblem(await as('POST', '/v1/stores/default/keys/nowhere/touch?ttl=5s'), 404, 'no-such-key')
      const headers = { 'if-match': `"${revision + 1}"` }
      expectProblem(await as('POST', `${path}/touch?ttl=5s`, { headers }), 412, 'condition-failed')
    })

    test.each(['', '0s', '-1s', '1,5s', '5', '5 s', '3651d', '1w', 'NONE', '9999999999999ms'])(
      'a PUT or a touch with a malformed or out-of-range TTL gets 400: %j',
      async (ttl) => {
        const query = `ttl=${encodeURIComponent(ttl)}`
        expectProblem(await as('PUT', `${path}?${query}`, { body: 'x' }), 400, 'invalid-request', 'ttl')
        expectProblem(await as('POST', `${path}/touch?${query}`), 400, 'invalid-request', 'ttl')
      },
    )

    test('a touch requires a TTL, and accepts no body', async () => {
      expectProblem(await as('POST', `${path}/touch`), 400, 'invalid-request', 'ttl')
      const headers = { 'content-type': 'application/json' }
      const answer = await as('POST', `${path}/touch?ttl=5s`, { body: '{}', headers })
      expectProblem(answer, 400, 'invalid-request', 'body')
    })
  })
}

// Tests the plain request that an older node gets instead of a packed one. This file must not load a server, because
// that would give the SDK's MessagePack decoder a native part which an application lacks.

import { expect, it } from 'vitest'
import { connect, op } from '../../../src/sdk/index.ts'
import type { Bytes } from '../../../src/sdk/model/types.ts'

const longKey = '\ufeff'.padEnd(100, 'k')
const sets = ['a', 'b', 'c', 'd'].map((key) => op.set('default', key, 'v'))

it.each(['batch', 'transaction'])(
  'a long key keeps its byte order mark in a %s with packed writes',
  async (place) => {
    const plainBodies: Buffer[] = []
    await using client = connect({
      endpoints: ['http://node.invalid'],
      token: 'secret',
      discover: false,
      fetch: async (url, init) => {
        if (String(url).endsWith('/v1/sessions')) return Response.json({ session: '1' })
        const body = Buffer.from(init?.body as Bytes)
        const field = body.includes('packed') ? 'packed' : 'other'
        if (field === 'other') plainBodies.push(body)
        return Response.json({ status: 400, code: 'invalid-request', detail: 'No', field }, { status: 400 })
      },
    })
    await client
      .store('default')
      .set('opens the session', '')
      .catch(() => plainBodies.pop())
    const increment = op.increment('default', place === 'batch' ? 'a' : longKey)
    await Promise.allSettled([
      client
        .transaction()
        .onSuccess(...sets, increment)
        .commit(),
      place === 'batch' && client.store('default').set(longKey, 'v'),
    ])
    const [body] = plainBodies
    expect([body?.includes('increment'), body?.includes(longKey)]).toEqual([true, true])
  },
)

// A token function whose secret changes, or depends on the caller.

import { AsyncLocalStorage } from 'node:async_hooks'
import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { type Client, connect, type TokenSource } from '../../../src/sdk/index.ts'
import { simulate } from '../../../src/testing/index.ts'
import { firstChange } from '../scenarios/scenario.ts'

type Fixture = {
  readonly admin: Client
  /** Mints a token for the keys below `prefix`, and resolves with its secret. */
  readonly mint: (name: string, prefix?: string) => Promise<string>
  readonly clientOf: (token: TokenSource) => Client
  /** The paths of all requests from the clients of `clientOf`. */
  readonly paths: string[]
  /**
   * Each function runs after one of the next requests has taken effect. That request's response is then lost.
   */
  readonly losses: (() => unknown)[]
}

async function withTokens(test: (fixture: Fixture) => Promise<void>): Promise<void> {
  await simulate({ seed: 1, nodes: 1 }, async (cluster) => {
    const admin = cluster.client('admin')
    const paths: Fixture['paths'] = []
    const losses: Fixture['losses'] = []
    const send = async (url: string, init: RequestInit) => {
      paths.push(new URL(url).pathname)
      const onLoss = url.endsWith('/sessions') ? undefined : losses.shift()
      const response = await fetch(url, init)
      if (onLoss === undefined) return response
      await onLoss()
      throw new TypeError('fetch failed')
    }
    await test({
      admin,
      paths,
      losses,
      mint: async (name, prefix) => {
        const grant = { store: 'default', access: 'read-write', ...(prefix && { prefix }) } as const
        return (await admin.mintToken({ name, stores: [grant] })).secret
      },
      clientOf: (token) => connect({ endpoints: cluster.endpoints, token, fetch: send }),
    })
  })
}

const user = new AsyncLocalStorage<string>()
const ofUser = () => user.getStore() ?? 'nobody'
const outcomeOf = (call: Promise<unknown>) =>
  call.then(
    () => 'done',
    (error) => error.code,
  )

describe.each([
  ['returns', ofUser],
  ['resolves with', () => delay(1).then(ofUser)],
])("a client shared by several users, whose token function %s the current user's secret", (_, token) => {
  it("releases each user's locks, leases and registrations when it is closed outside their requests", () =>
    withTokens(async ({ admin, mint, clientOf }) => {
      const client = clientOf(token)
      const store = client.store('default')
      for (const name of ['ann', 'bob'])
        await user.run(await mint(name, `${name}/`), async () => {
          await store.lock(`${name}/job`, { ttl: '1h' })
          await store.register(`${name}/address`, '', { ttl: '1h' })
          await store.set(`${name}/leased`, '', { lease: await client.lease('1h') })
        })
      await client.close()
      expect(await Array.fromAsync(admin.store('default').getKeys())).toEqual([])
    }))

  it('sends each call, and each retry, with the secret of the user who made the call', () =>
    withTokens(async ({ mint, clientOf, paths, losses }) => {
      const ann = await mint('ann', 'ann/')
      const bob = await mint('bob', 'bob/')
      const store = clientOf(token).store('default')
      for (const isLossy of [false, true]) {
        for (const call of [(key: string) => store.set(key, 'v'), (key: string) => store.get(key)]) {
          if (isLossy) losses.push(() => {})
          const calls = [ann, bob].flatMap((secret) =>
            ['ann/1', 'bob/1'].map((key) => user.run(secret, () => outcomeOf(call(key)))),
          )
          // A refusal after a lost response does not tell what the first attempt did.
          const refused = expect.stringMatching(isLossy ? /access-denied|outcome-unknown/ : /access-denied/)
          expect(await Promise.all(calls)).toEqual(['done', refused, refused, 'done'])
        }
      }
      expect(paths.filter((path) => path === '/v1/sessions')).toHaveLength(2)
    }))

  it('batches the concurrent calls of one user into a shared request', () =>
    withTokens(async ({ mint, clientOf, paths }) => {
      const secrets = [await mint('ann'), await mint('bob')]
      const store = clientOf(token).store('default')
      await Promise.all(
        Array.from({ length: 100 }, (_, at) => user.run(secrets[at % 2] ?? '', () => store.get(`k${at}`))),
      )
      expect(paths.length).toBeLessThanOrEqual(4)
    }))

  it("revoking a user's token ends only that user's watch", () =>
    withTokens(async ({ admin, mint, clientOf }) => {
      const store = clientOf(token).store('default')
      const watchAs = (secret: string) => user.run(secret, () => firstChange(store.watch({ prefix: 'k' })))
      const ann = watchAs(await mint('ann'))
      const bob = outcomeOf(watchAs(await mint('bob')))
      await delay(11_000)
      await admin.revokeToken('bob')
      await delay(1000)
      await admin.store('default').set('k', 'v')
      expect([(await ann)?.type, await bob]).toEqual(['set', 'unauthenticated'])
    }))
})

describe('an increment whose response is lost', () => {
  const kinds = [{}, { idempotencyKey: 'order-17' }]

  it.each(kinds)(
    'an increment counts once if the client switches to another token before the retry: options %o',
    (options) =>
      withTokens(async ({ admin, mint, clientOf, losses }) => {
        let secret = await mint('first')
        const store = clientOf(() => secret).store('default')
        losses.push(async () => {
          secret = await mint('second')
        })
        expect(await store.increment('sold', 1, options)).toBe(1n)
        losses.push(async () => {
          secret = await mint('third')
          await admin.revokeToken('second')
        })
        await expect(store.increment('sold', 1, options)).rejects.toMatchObject({ code: 'outcome-unknown' })
        expect(await store.getText('sold')).toBe('2')
      }),
  )

  it('the retry uses the new secret if the token was rotated after the first attempt', () =>
    withTokens(async ({ admin, mint, clientOf, losses }) => {
      const secrets = new Map([['ann', await mint('ann')]])
      const store = clientOf(() => secrets.get(ofUser()) ?? 'nobody').store('default')
      const rotate = async () => secrets.set('ann', (await admin.rotateToken('ann')).secret)
      await user.run('ann', async () => {
        losses.push(rotate)
        expect(await store.increment('sold')).toBe(1n)
        losses.push(rotate)
        expect(await store.getText('sold')).toBe('1')
      })
    }))
})

describe('a slow token function', () => {
  it('writes of one key keep their order while the token function is slow, and other keys are not delayed', () =>
    withTokens(async ({ mint, clientOf }) => {
      const secret = await mint('ann')
      const delays = [0, 900, 10, 0]
      const store = clientOf(() => delay(delays.shift() ?? 0, secret)).store('default')
      await store.set('k', 'session')
      const revisions = await Promise.all([
        store.increment('n'),
        store.increment('n'),
        store.set('k', 'v').then(() => store.get('n')),
      ])
      expect(revisions).toEqual([1n, 2n, undefined])
    }))

  it('a token function that hangs fails the call at its deadline or abort, and nothing is sent', () =>
    withTokens(async ({ clientOf, paths }) => {
      const store = clientOf(() => new Promise(() => {})).store('default')
      await expect(store.set('k', 'v')).rejects.toMatchObject({
        code: 'deadline-exceeded',
        field: 'token',
        outcome: 'none',
      })
      await expect(store.set('k', 'v', { signal: AbortSignal.timeout(10) })).rejects.toMatchObject({
        name: 'TimeoutError',
      })
      expect(paths).toEqual([])
    }))
})

it('a write continues with the new secret, even if several of its attempts had the revoked one', () =>
  simulate({ seed: 1 }, async (cluster) => {
    const admin = cluster.client('admin')
    let { secret } = await admin.mintToken({ name: 'shop', stores: ['default'] })
    const delivery = Promise.withResolvers<void>()
    let attemptCount = 0
    await using client = connect({
      endpoints: cluster.endpoints,
      discover: false,
      token: () => secret,
      fetch: async (url, init) => {
        const response = await fetch(url, init)
        if (response.status === 401 && ++attemptCount === 2) {
          secret = rotated.secret
          delivery.resolve()
        }
        await (response.status === 401 ? delivery.promise : delay(100))
        return response
      },
    })
    await client.store('default').increment('sold')
    const rotated = await admin.rotateToken('shop')
    expect([await client.store('default').increment('sold'), attemptCount]).toEqual([2n, 2])
  }))

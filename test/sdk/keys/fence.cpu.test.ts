// Fenced writes and campaigns, in virtual time.

import { once } from 'node:events'
import { expect, it } from 'vitest'
import { z } from 'zod'
import type { Lock, Store } from '../../../src/sdk/index.ts'
import { simulate } from '../../../src/testing/index.ts'

const single = { nodes: 1 }

/** Deletes the lock's key. The holder does not notice before its next renewal. */
function deleteLockKey(store: Store, { check }: Lock): Promise<unknown> {
  return store.delete(check.key)
}

it('a write that is fenced by a lock succeeds while the lock is held, and fails once the lock is lost', () =>
  simulate(single, async (cluster) => {
    const client = cluster.client()
    const store = client.store('default')
    const typed = store.typed(z.number())
    const lock = await store.lock('job')
    await typed.set('n', 0, { ttl: '1h' })
    let attempts = 0
    const next = async (count = 0) => {
      if (attempts++ % 2 === 0) await store.increment('n', 10)
      return count + 1
    }
    const writes = [
      () => store.update('n', async (entry) => String(await next(entry?.json())), { fence: lock.check }),
      () => typed.update('n', next, { fence: lock }),
      () =>
        client.transact(
          async (tx) => tx.set(typed, 'n', await next(await tx.get(typed, 'n')), { ttl: 'keep' }),
          {
            fence: lock,
          },
        ),
    ]
    for (const write of writes) {
      await write()
      cluster.loseResponse()
    }
    expect(await typed.getEntry('n')).toMatchObject({ value: 33, expires: expect.any(Date) })
    expect(await typed.update('new', () => 1, { fence: lock })).toMatchObject({ value: 1, created: true })

    await deleteLockKey(store, lock)
    for (const call of [
      ...writes,
      () => typed.update('n', () => undefined, { fence: lock }),
      () => client.transact((tx) => tx.get(typed, 'n'), { fence: lock }),
    ]) {
      attempts = 1
      await expect(call()).rejects.toMatchObject({ code: 'condition-failed', field: 'fence' })
    }
    expect([await typed.get('n'), lock.signal.aborted]).toEqual([33, false])
    const unawaited = { fence: Object(Promise.resolve(lock)) }
    await expect(typed.update('n', () => 0, unawaited)).rejects.toMatchObject({ code: 'invalid-request' })
  }))

it('a transaction that is fenced by a lock may read only 999 keys, because the fence uses one of its 1,000 conditions', () =>
  simulate(single, async (cluster) => {
    const client = cluster.client()
    const fence = await client.store('default').lock('job')
    const read = (length: number) => {
      const keys = Array.from({ length }, (_, at) => `k${at}`)
      return client.transact((tx) => tx.getMany('default', keys), { fence })
    }
    await expect(read(1000)).rejects.toMatchObject({ limit: 999 })
    expect(await read(999)).toHaveLength(999)
  }))

it('election.campaign() runs for leader again after an outage, a deleted lock key or a revoked token ends its term', () =>
  simulate(single, async (cluster) => {
    const admin = cluster.client('admin')
    const mint = async (name: string) => (await admin.mintToken({ name, stores: ['default'] })).secret
    let secret = await mint('first')
    const store = cluster.client('a', { token: () => secret }).store('default')
    const write = (lock: Lock) => store.update('k', () => 'v', { fence: lock })
    const terms: ((lock: Lock) => Promise<unknown>)[] = [
      async (lock) => {
        cluster.isolate('a')
        await once(lock.signal, 'abort')
        cluster.heal()
      },
      async (lock) => deleteLockKey(store, lock).then(() => write(lock)),
      async (lock) => {
        await admin.revokeToken('first')
        setTimeout(async () => (secret = await mint('second')), 10_000)
        await write(lock)
      },
      async (lock) => (await write(lock)).text(),
    ]
    const tokens: number[] = []
    const errors: unknown[] = []
    const election = store.elect('job')
    const result = await election.campaign((lock) => terms[tokens.push(lock.token) - 1]?.(lock), {
      ttl: '3s',
      onError: (error) => errors.push(Object(error).code),
    })
    expect([result, new Set(tokens).size, await election.leader()]).toEqual(['v', 4, undefined])
    expect(errors).toEqual(['deadline-exceeded', 'condition-failed', 'unauthenticated', 'unauthenticated'])
  }))

it('an aborted election.campaign() stays leader until its callback returns, and a callback that throws rejects it', () =>
  simulate(single, async (cluster) => {
    const election = cluster.client().store('default').elect('job')
    await expect(election.campaign(() => Promise.reject(new Error('a bug')))).rejects.toThrow('a bug')
    await expect(election.campaign(() => {}, { ttl: 1 })).rejects.toMatchObject({ field: 'ttl' })
    const unauthorized = cluster.client('x', { token: () => 'x'.repeat(30) }).store('default')
    await expect(unauthorized.elect('job').campaign(() => {})).rejects.toMatchObject({
      code: 'unauthenticated',
    })

    const stopping = new AbortController()
    let leader: unknown
    const lead = async (lock: Lock) => {
      stopping.abort('stop')
      await cluster.advance('1s')
      if (lock.signal.aborted) leader = await election.leader()
    }
    await expect(election.campaign(lead, { value: 'me', signal: stopping.signal })).rejects.toBe('stop')
    expect([leader, await election.leader()]).toMatchObject([{ value: 'me' }, undefined])
  }))

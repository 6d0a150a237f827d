// Tests in virtual time how long a dial waits for a lookup, and which answer it then gets.

import dns from 'node:dns'
import { expect, onTestFinished, test, vi } from 'vitest'
import { HostNames } from '../../../src/node/libp2p/host-names.ts'

/** Each lookup runs until `finish` is called. Without an IP address, it then fails. */
function setUp() {
  vi.useFakeTimers()
  const running: ((error: Error | null, records: dns.LookupAddress[]) => void)[] = []
  const lookup = (_host: string, _options: unknown, done: (typeof running)[number]): void =>
    void running.push(done)
  const spy = vi.spyOn(dns, 'lookup').mockImplementation(lookup as typeof dns.lookup)
  onTestFinished(() => {
    spy.mockRestore()
    vi.useRealTimers()
  })
  const names = new HostNames(() => undefined)
  const { signal } = new AbortController()
  return {
    finish: async (...ips: string[]) => {
      running.shift()?.(
        ips.length === 0 ? new Error('ENOTFOUND') : null,
        ips.map((address) => ({ address, family: 4 })),
      )
      await vi.advanceTimersByTimeAsync(0)
    },
    resolve: async (hasAlternative = false) => {
      const startedAt = Date.now()
      const answer = names.resolve('/dns4/b.test/tcp/1', { hasAlternative, signal })
      await vi.runAllTimersAsync()
      return { addresses: await answer, waitedMs: Date.now() - startedAt }
    },
  }
}

test('a slow lookup holds up a dial only if the peer has no other address', async () => {
  const { resolve } = setUp()
  expect(await resolve(true)).toEqual({ addresses: [], waitedMs: 100 })
  expect(await resolve(false)).toEqual({ addresses: [], waitedMs: 3_000 })
})

test('the answer of a slow lookup serves later dials, until the next lookup replaces it or fails', async () => {
  const { resolve, finish } = setUp()
  await resolve()
  for (const ip of ['127.0.0.1', '127.0.0.2']) {
    await finish(ip)
    expect(await resolve()).toEqual({ addresses: [`/ip4/${ip}/tcp/1`], waitedMs: 1_000 })
  }
  await finish()
  expect((await resolve()).addresses).toEqual([])
})

// A client with discovery keeps working when its given endpoints are gone. Removed nodes must not mislead it.

import { describe, expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { FakeApi } from '../../support/fake-cluster.ts'
import type { FaultProxy } from '../../support/fault-proxy.ts'

const fastPolling = { pauseMs: 5 } as const

/** Servers that act as one cluster, each a member with its own address. */
async function cluster(count: number) {
  const api = await FakeApi.start()
  onTestFinished(() => api.close())
  const servers = await Promise.all(Array.from({ length: count }, () => api.proxy()))
  const setMembers = (...members: readonly FaultProxy[]) => {
    api.node.members = members.map(({ url }, at) => ({
      id: `n${at + 1}`,
      http: url,
      peer: '',
      p2p: '',
      role: 'voter',
    }))
  }
  setMembers(...servers)
  // Records each server whose list of members the client has received. Tests wait for that, because a server
  // that has only seen the request may be stopped before it responds.
  const respondedOrigins: string[] = []
  const recording: typeof fetch = async (url, request) => {
    const response = await fetch(url, request)
    const { origin, pathname } = new URL(response.url)
    if (pathname !== '/v1/cluster') return response
    const buffered = new Response(await response.arrayBuffer(), response)
    setImmediate(() => respondedOrigins.push(origin))
    return buffered
  }
  return {
    api,
    servers,
    setMembers,
    respondedOrigins,
    options: { token: 'secret', discover: true, fetch: recording },
  }
}

function requestCount(servers: readonly (FaultProxy | undefined)[]): number {
  return servers.reduce((sum, server) => sum + (server?.seen.length ?? 0), 0)
}

describe("a client that discovers the cluster's members", () => {
  it('uses a discovered member when the configured endpoint is gone', async () => {
    const { servers, respondedOrigins, options } = await cluster(3)
    const [first, ...others] = servers
    await using client = connect({ endpoints: [first?.url ?? ''], ...options })
    const store = await client.open('default')
    await store.set('k', 'v')
    await eventually(() => expect(respondedOrigins).toContain(first?.url), fastPolling)
    await first?.stop()
    expect(await store.getText('k')).toBe('v')
    expect(requestCount(others)).toBeGreaterThan(0)
  })

  it('learns about new members when the application calls client.cluster()', async () => {
    const { servers, setMembers, respondedOrigins, options } = await cluster(2)
    const [first, second] = servers
    if (!first || !second) throw new Error('two were started')
    setMembers(first)
    await using client = connect({ endpoints: [first.url], ...options })
    const store = await client.open('default')
    await eventually(() => expect(respondedOrigins).toContain(first.url), fastPolling)
    setMembers(first, second)
    await client.cluster()
    await first.stop()
    await store.set('k', 'v')
    expect(requestCount([second])).toBeGreaterThan(0)
  })

  it('discovers new members when an old member fails', async () => {
    const { servers, setMembers, respondedOrigins, options } = await cluster(4)
    const [first, second, third, fourth] = servers
    if (!first || !second || !third || !fourth) throw new Error('four were started')
    setMembers(first, second)
    await using client = connect({ endpoints: [first.url], ...options })
    const store = await client.open('default')
    await eventually(() => expect(respondedOrigins).toContain(first.url), fastPolling)
    setMembers(third, fourth)
    await first.stop()
    await store.get('k')
    await eventually(async () => {
      await store.get('k').catch(() => undefined)
      expect(await respondedOrigins.includes(second.url)).toBe(true)
    }, fastPolling)
    await second.stop()
    await eventually(
      async () => expect(await store.set('k', 'v').then(() => requestCount([third, fourth]) > 0)).toBe(true),
      fastPolling,
    )
  })

  it('ignores the list of members from a node that is no longer a member', async () => {
    const { api, servers, setMembers } = await cluster(2)
    const [first, second] = servers
    if (!first || !second) throw new Error('two were started')
    setMembers(second)
    // The responding node is not in its own list of members.
    api.node.members = api.node.members.map((member) => ({ ...member, id: 'n9' }))
    await using client = connect({ endpoints: [first.url], token: 'secret', discover: true })
    const store = await client.open('default')
    await eventually(
      () => expect(first.seen.some(({ path }) => path === '/v1/cluster')).toBe(true),
      fastPolling,
    )
    await first.stop()
    await expect(store.get('k')).rejects.toThrow()
    expect(requestCount([second])).toBe(0)
  })

  it.each([
    { discover: true, expected: ['/v1/cluster', '/v1/me'] },
    { discover: undefined, expected: ['/v1/me'] },
  ])(
    'sends nothing when it connects, and asks for the members at its first call only with discover: true: $discover',
    async ({ discover, expected }) => {
      const { servers } = await cluster(1)
      // Records each request when the client sends it, because the server would see the request only later.
      const sentPaths: string[] = []
      const recording = (url: string, request: RequestInit): Promise<Response> => {
        sentPaths.push(new URL(url).pathname)
        return fetch(url, request)
      }
      const endpoints = servers.map(({ url }) => url)
      await using client = connect({ endpoints, token: 'secret', discover, fetch: recording })
      await new Promise(setImmediate)
      expect(sentPaths).toEqual([])
      await client.me()
      expect(sentPaths.toSorted()).toEqual(expected)
    },
  )
})

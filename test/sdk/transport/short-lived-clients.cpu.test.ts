// Tests clients that connect for a single request.

import { expect, it } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { simulate } from '../../../src/testing/index.ts'

it("a new client's first write takes one log entry, through any node, and the metrics count its session", () =>
  simulate({ seed: 1 }, async (cluster) => {
    const lastApplied = async () => {
      await cluster.advance('2s')
      return Math.max(...(await cluster.client().cluster()).members.map((member) => member.lastApplied ?? 0))
    }
    const before = await lastApplied()
    for (const endpoint of cluster.endpoints) {
      await using client = connect({ endpoints: [endpoint], token: cluster.token, discover: false })
      await client.store('default').increment('visits')
    }
    expect((await lastApplied()) - before).toBe(cluster.endpoints.length)
    const headers = { authorization: `Bearer ${cluster.token}` }
    const metrics = await (await fetch(`${cluster.endpoints[0]}/metrics`, { headers })).text()
    expect(metrics).toMatch(/^trivet_sessions 3$/m)
    expect(metrics).toMatch(/^trivet_session_usage_ratio 0\.00003$/m)
  }))

it('a first write counts once if its response is lost, and a proxy delivers copies much later (rule 18)', () =>
  simulate({ seed: 1, nodes: 1 }, async (cluster) => {
    let sendCopy: (() => Promise<Response>) | undefined
    await using client = connect({
      endpoints: cluster.endpoints,
      token: cluster.token,
      fetch: async (url, init) => {
        const response = await fetch(url, init)
        if (sendCopy !== undefined || init.method === 'GET' || url.endsWith('/v1/sessions')) return response
        sendCopy = () => fetch(url, { ...init, signal: null })
        throw new TypeError('fetch failed')
      },
    })
    expect(await client.store('default').increment('visits')).toBe(1n)
    await cluster.advance('11m')
    expect(await (await sendCopy?.())?.text()).toContain('session-expired')
    expect(await client.store('default').increment('visits')).toBe(2n)
  }))

it('a session id needs no round trip and grants nothing, and a node that was cut off for minutes gives none (rule 20)', () =>
  simulate({ seed: 1 }, async (cluster) => {
    const leaderIndex = cluster.nodes.indexOf(await cluster.leader())
    const followerIndex = (leaderIndex + 1) % cluster.nodes.length
    const endpoints = cluster.endpoints.slice(leaderIndex, leaderIndex + 1)
    await using admin = connect({ endpoints, token: cluster.token, discover: false })
    const { secret } = await admin.mintToken({ name: 'shop', stores: ['default'] })
    const request = { method: 'POST', headers: { authorization: `Bearer ${secret}` } }
    const openSession = () => fetch(`${cluster.endpoints[followerIndex]}/v1/sessions`, request)
    expect((await openSession()).status).toBe(201)
    cluster.partition(
      cluster.nodes.toSpliced(followerIndex, 1),
      cluster.nodes.slice(followerIndex, followerIndex + 1),
    )
    await admin.revokeToken('shop')
    const response = await openSession()
    expect(response.status).toBe(201)
    const { session } = (await response.json()) as { session: string }
    const write = fetch(`${cluster.endpoints[followerIndex]}/v1/stores/default/keys/k`, {
      method: 'PUT',
      headers: { ...request.headers, 'trivet-session': `${session}; seq=1; acked=0` },
    })
    await cluster.advance('50ms')
    cluster.heal()
    expect((await write).status).toBe(401)
    expect((await openSession()).status).toBe(401)
    cluster.partition(
      cluster.nodes.toSpliced(followerIndex, 1),
      cluster.nodes.slice(followerIndex, followerIndex + 1),
    )
    await cluster.advance('5m')
    request.headers.authorization = `Bearer ${cluster.token}`
    expect((await openSession()).status).toBe(503)
  }))

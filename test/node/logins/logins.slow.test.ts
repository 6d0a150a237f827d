// Tests the replicated part of logins on a cluster of three nodes.

import { MessageChannel } from 'node:worker_threads'
import { expect, it, onTestFinished } from 'vitest'
import type { NodeApi } from '../../../src/node/node-api.ts'
import { createService } from '../../../src/service/service.ts'
import { hashSecret } from '../../../src/service/tokens.ts'
import type { AdminCommand } from '../../../src/store/model/commands.ts'
import type { Grant, Principal } from '../../../src/store/model/tokens.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { NodeHost } from '../../../src/threads/node-host.ts'
import { RemoteNode } from '../../../src/threads/remote-node.ts'
import { SimulatedCluster, token } from '../../support/simulated-cluster.ts'

const grants: Grant[] = [{ prefix: 'users/ann/', store: 'default', access: 'read-write' }]
const minter: Principal = {
  type: 'component',
  grants: [{ store: 'default', access: 'read-write', prefix: 'users/' }],
  mint: true,
}
const wait = () => ({ deadline: performance.now() + 20_000 })

function logIn(node: NodeApi, more: object = {}, options = wait()) {
  const { admin } = createService({ node, limits: { keyBytes: 4096, valueBytes: 1024 } })
  return admin.logIn({ minter: 'web', name: 'web:ann', grants, ttl: 900_000, ...more }, options)
}

async function start(options: { readonly commandVersion?: number } = {}) {
  const cluster = await SimulatedCluster.start({ seed: 1, ...options })
  onTestFinished(() => cluster[Symbol.asyncDispose]())
  const node = cluster.node('n1')
  const run = async (command: AdminCommand) =>
    expect((await node.execute(command, wait())).outcome.type).not.toBe('refused')
  const mint = (name: string, principal: Principal, by = token) =>
    run({ type: 'mintToken', token: by, minted: { name, hash: hashSecret(name), principal } })
  await mint('web', minter)
  const tokenOf = async ({ secret }: { readonly secret: string }, at = node) => {
    await at.barrier(wait())
    return at.state.token(hashSecret(secret))
  }
  return { cluster, node, run, mint, tokenOf }
}

it('creates a single token when a new user logs in concurrently at several nodes, and every login gets a valid secret', async () => {
  const { cluster, node, tokenOf } = await start()
  const { port1, port2 } = new MessageChannel()
  const host = new NodeHost(node, port1)
  onTestFinished(() => host.close())
  const nodes = [...cluster.ids.map((id) => cluster.node(id)), new RemoteNode(port2, node)]
  const { revision } = node.state
  const all = () => Promise.all(nodes.flatMap((one) => Array.from({ length: 5 }, () => logIn(one))))
  const given = [...(await all()), ...(await all())]
  const found = await Promise.all(given.map((one) => tokenOf(one)))
  expect(new Set(found.map((one) => one?.identity))).toEqual(new Set([`web:ann\n${revision + 1}`]))
  expect(found.map((one) => one?.expires)).toEqual(given.map(({ expires }) => expires))
  expect([given.filter(({ isNew }) => isNew).length, node.state.revision]).toEqual([3, revision + 3])
})

it('gives a user who logs in again a new secret if the last one is revoked, lacks grants or is past half its TTL', async () => {
  const { cluster, run, tokenOf } = await start()
  const node = cluster.node('n2')
  const first = await logIn(node)
  await run({ type: 'revokeToken', token, name: 'web:ann' })
  const second = await logIn(node)
  expect([await tokenOf(first), second.isNew]).toEqual([undefined, true])

  await run({ type: 'updateToken', token, name: 'web', principal: { ...minter, grants: [] } })
  await expect(logIn(node)).rejects.toThrow('grants more than the token web has')
  await run({ type: 'updateToken', token, name: 'web', principal: minter })
  expect((await tokenOf(await logIn(node)))?.principal).toEqual({ type: 'component', grants })

  await run({ type: 'updateToken', token, name: 'web', principal: { type: 'component', grants } })
  await expect(logIn(node)).rejects.toThrow('needs a service token of that name which may mint')
  await run({ type: 'updateToken', token, name: 'web', principal: minter, ttl: 600_000 })
  const shortened = await logIn(node)
  expect((await tokenOf(shortened))?.expires).toBe(shortened.expires)

  const brief = { name: 'web:bob', ttl: 400 }
  const early = await logIn(node, brief)
  await eventually(() => expect(node.time).toBeGreaterThan(early.expires - 100), { pauseMs: 10 })
  expect((await logIn(node, brief)).isNew).toBe(true)

  const { identity } = (await tokenOf(second)) ?? {}
  const leader = await cluster.leader()
  await cluster.crash(leader)
  const survivor = cluster.node(leader === 'n3' ? 'n1' : 'n3')
  expect(await tokenOf(await logIn(survivor), survivor)).toMatchObject({ identity })
})

it("refuses a login if the service token named in the login rule is not allowed to create the user's token", async () => {
  const { node, run, mint, tokenOf } = await start()
  await mint('boss', { type: 'admin' })
  await mint('nested', minter, hashSecret('web'))
  await mint('plain', { type: 'component', grants })
  await mint('pods', minter)
  for (const name of ['missing', 'boss', 'nested', 'plain'])
    await expect(logIn(node, { minter: name })).rejects.toThrow(`trivet token create ${name} --mint`)
  const given = await logIn(node)
  for (const other of [{ minter: 'pods' }, { name: 'nested' }])
    await expect(logIn(node, other)).rejects.toMatchObject({ code: 'token-exists' })
  await expect(logIn(node, { name: ' ' })).rejects.toMatchObject({ code: 'invalid-request' })

  const minted = { name: 'more', hash: hashSecret('more'), principal: { type: 'component', grants } } as const
  const { outcome } = await node.execute(
    { type: 'mintToken', token: hashSecret(given.secret), minted },
    wait(),
  )
  expect(outcome).toMatchObject({ code: 'access-denied' })
  await run({ type: 'revokeToken', token, name: 'web' })
  expect(await tokenOf(given)).toBeUndefined()
})

it("counts all secrets of one user against that user's limit of open streams", async () => {
  const { cluster, node } = await start()
  const { auth, budget } = createService({ node, limits: { keyBytes: 4096, valueBytes: 1024 } })
  const takeStreams = async (name: string, at: string, count: number) => {
    const tokenHash = hashSecret((await logIn(cluster.node(at), { name, share: 10 })).secret)
    await auth.authorize({ tokenHash, mode: 'read', ...wait() })
    return budget.keyStreams.reservation(tokenHash).tryResize(count)
  }
  expect(await takeStreams('web:ann', 'n1', budget.keyStreams.limits.share)).toBe(true)
  expect([await takeStreams('web:ann', 'n2', 1), await takeStreams('web:bob', 'n2', 1)]).toEqual([
    false,
    true,
  ])
})

it('refuses logins with a hint to upgrade while a member runs a release that is too old for logins', async () => {
  const { node } = await start({ commandVersion: 8 })
  await expect(logIn(node)).rejects.toMatchObject({
    code: 'not-ready',
    detail: expect.stringContaining('all members must be upgraded'),
  })
})

it('reports a login rule with a per-user resource limit as not ready until all members are upgraded', async () => {
  const { node } = await start({ commandVersion: 9 })
  const check = { minter: 'web', grants }
  await node.checkLogin(check)
  await expect(node.checkLogin({ ...check, share: 10 })).rejects.toMatchObject({ code: 'not-ready' })
})

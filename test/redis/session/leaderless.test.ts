// Tests when a node without a leader ends a Redis connection, and how it answers `AUTH`.

import { expect, it, onTestFinished, vi } from 'vitest'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { secrets } from '../../support/bootstrap.ts'
import { hashOf } from '../../support/fake-node.ts'
import { RespClient, startNode, startTrivet } from '../../support/resp-client.ts'

it('ends a connection after 15 s of failures without a leader, and never for shorter elections', async () => {
  const node = await startNode()
  const server = await startTrivet(node, 0)
  const client = await server.open()
  const start = Math.ceil(performance.now())
  const clock = vi.spyOn(performance, 'now')
  onTestFinished(async () => {
    clock.mockRestore()
    await server.close()
    await node.close()
  })
  const failAt = (seconds: number, leader?: string) => {
    clock.mockReturnValue(start + 1000 * seconds)
    node.leader = leader
    return client.pipeline(['SET k v', 'CLIENT SETNAME a'])
  }
  node.faults.refuse = new TrivetError('no-leader', 'none')
  const stillOpen = ['-CLUSTERDOWN none', '+OK']
  expect(await failAt(0)).toEqual(stillOpen)
  expect(await failAt(14)).toEqual(stillOpen)
  expect(await failAt(20, 'n2')).toEqual(stillOpen)
  expect(await failAt(30)).toEqual(stillOpen)
  // The connection is idle between two elections, so it never sees the leader that commits this write.
  delete node.faults.refuse
  expect(await (await server.open()).pipeline(['SET other v'])).toEqual(['+OK'])
  node.faults.refuse = new TrivetError('no-leader', 'none')
  expect(await failAt(60)).toEqual(stillOpen)
  expect(await failAt(75)).toEqual(['-CLUSTERDOWN none', 'closed'])
})

async function startServer() {
  const node = await startNode()
  const server = await startTrivet(node, 0)
  onTestFinished(async () => {
    await server.close()
    await node.close()
  })
  /** Connects like redis-rs, which keeps an error of `AUTH` for good if it also gets all further replies. */
  const handshake = async (auth: string, library = 'redis-rs') => {
    const client = new RespClient(server.port)
    const replies = await client.pipeline([
      auth,
      `CLIENT SETINFO LIB-NAME ${library}`,
      'CLIENT SETINFO LIB-VER 1',
    ])
    client.socket.destroy()
    return replies.map((reply) => String(reply).split(' ')[0])
  }
  return { node, server, handshake }
}

it('breaks off a handshake of Spin or redis-rs whose token cannot be checked, and no other handshake', async () => {
  const { node, server, handshake } = await startServer()
  const loggedIn = await server.open()
  const known = `AUTH default ${secrets.admin}`
  const unknown = `AUTH default+spin ${secrets.nobody}`
  expect(await handshake(unknown)).toEqual(['-WRONGPASS', '-NOAUTH', '-NOAUTH'])
  for (const [code, reply] of [
    ['not-ready', '-LOADING'],
    ['shutting-down', '-LOADING'],
    ['overloaded', '-OOM'],
    ['deadline-exceeded', '-TRYAGAIN'],
    ['no-leader', '-CLUSTERDOWN'],
  ] as const) {
    node.faults.refuse = new TrivetError(code, 'none')
    expect(await handshake(unknown)).toEqual([reply, 'closed', 'closed'])
    for (const auth of [known, `HELLO 3 ${known}`]) {
      expect(await handshake(auth)).toEqual([reply, reply, 'closed'])
      expect(await handshake(auth, 'ioredis')).toEqual([reply, reply, reply])
    }
  }
  expect(await loggedIn.pipeline([unknown, 'PING'])).toEqual(['-CLUSTERDOWN none', '+PONG'])
})

it('Spin connects without a leader, but a token that was revoked meanwhile uses no key (rule 20)', async () => {
  const { node, server } = await startServer()
  const admin = await server.open('carts')
  await admin.send('SET k 1')
  node.faults.refuse = new TrivetError('no-leader', 'none')
  const commands = ['GET k', 'KEYS k', 'SCAN 0', 'EXISTS k', 'WATCH k', 'SET k 2', 'INCRBY k 1', 'DEL k']
  const clients = await Promise.all(commands.map(() => server.open('carts+spin', secrets.cart)))
  for (const [at, command] of commands.entries())
    expect(await clients[at]?.send(command)).toBe('-CLUSTERDOWN none')
  delete node.faults.refuse
  node.behind = async () => {
    await node.apply({ type: 'revokeToken', name: 'cart', token: hashOf(secrets.admin) })
  }
  for (const [at, command] of commands.entries()) expect(await clients[at]?.send(command)).toMatch(/^-NOAUTH/)
  expect(await admin.send('GET k')).toBe('$1')
  await expect(server.open('carts+spin', secrets.cart)).rejects.toThrow('WRONGPASS')
})

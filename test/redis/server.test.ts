// Tests the options of the sockets that the Redis server accepts, and how the server stops.

import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { connect } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { RedisServer } from '../../src/redis/server.ts'
import { createService } from '../../src/service/service.ts'
import { secrets } from '../support/bootstrap.ts'
import { listeningLogger } from '../support/http-client.ts'
import { RespClient, startNode } from '../support/resp-client.ts'
import { fileOf } from '../support/tls-node.ts'

/** Node has no getter for `TCP_NODELAY`, but records under a symbol that it has set the option. */
function hasNoDelay(socket: object): unknown {
  const symbol = Object.getOwnPropertySymbols(socket).find((one) => one.description === 'kSetNoDelay')
  return symbol && Reflect.get(socket, symbol)
}

it.each([
  { kind: 'without', tls: undefined },
  { kind: 'with', tls: { cert: fileOf('first', 'crt'), key: fileOf('first', 'key') } },
])("the Redis server turns Nagle's algorithm off $kind TLS", async ({ tls }) => {
  const node = await startNode()
  const service = createService({ node, limits: { keyBytes: 4096, valueBytes: 4096 } })
  const server = await RedisServer.create({ service, tls, logger: listeningLogger() })
  await server.listen({ host: '127.0.0.1', port: 0 })
  const accepted = Promise.withResolvers<object>()
  const onAccepted = (message: unknown) => accepted.resolve(Object(message).socket)
  subscribe('net.server.socket', onAccepted)
  const client = connect(server.port, '127.0.0.1')
  onTestFinished(async () => {
    unsubscribe('net.server.socket', onAccepted)
    client.destroy()
    await server.close()
    await node.close()
  })
  expect(hasNoDelay(await accepted.promise)).toBe(true)
})

async function startServer(migrationGraceMs: number) {
  const node = await startNode()
  onTestFinished(() => node.close())
  const service = createService({ node, limits: { keyBytes: 4096, valueBytes: 4096 } })
  const server = await RedisServer.create({ service, logger: listeningLogger(), migrationGraceMs })
  await server.listen({ host: '127.0.0.1', port: 0 })
  const open = async (...commands: string[]) => {
    const client = new RespClient(server.port)
    await client.pipeline([`AUTH ${secrets.admin}`, ...commands])
    return client
  }
  return { server, open }
}

it('a stopping Redis server closes each connection only after its transaction', async () => {
  const { server, open } = await startServer(3_600_000)
  const [outdated, watching, queuing, leaving] = [
    await open('WATCH a'),
    await open('WATCH b'),
    await open('MULTI', 'INCR c'),
    await open('WATCH d'),
  ]
  const idle = await open('SET a other')
  const closed = server.close()
  await once(idle.socket, 'close')
  expect(await outdated.pipeline(['MULTI', 'SET a mine', 'EXEC'])).toEqual(['+OK', '+QUEUED', 'null*'])
  const replies = []
  for (const command of ['GET b', 'MULTI', 'INCR b', 'EXEC', 'PING'])
    replies.push(await watching.send(command))
  expect(replies).toEqual(['null$', '+OK', '+QUEUED', ['*', ':1'], 'closed'])
  expect(await queuing.send('EXEC')).toEqual(['*', ':1'])
  expect(await leaving.send('UNWATCH')).toBe('+OK')
  await closed
})

it('a transaction that never ends delays the stop of a Redis server only by the grace period', async () => {
  const { server, open } = await startServer(10)
  const watching = await open('WATCH a')
  await server.close()
  expect(await watching.send('MULTI')).toBe('closed')
})

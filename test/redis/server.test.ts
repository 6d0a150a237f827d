// Tests the options of the sockets that the Redis server accepts.

import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { connect } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { RedisServer } from '../../src/redis/server.ts'
import { createService } from '../../src/service/service.ts'
import { listeningLogger } from '../support/http-client.ts'
import { startNode } from '../support/resp-client.ts'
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

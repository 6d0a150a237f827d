// Serves a node of this process as `trivet start` does: on client threads, or on the node's own thread.

import { createApi } from '../../src/api/server.ts'
import type { LocalNode } from '../../src/node/node-api.ts'
import { RedisServer } from '../../src/redis/server.ts'
import { createService } from '../../src/service/service.ts'
import type { SharedServerOptions } from '../../src/threads/control-messages.ts'
import { ClientThreads } from '../../src/threads/threads.ts'
import { listeningLogger } from './http-client.ts'
import { freePorts } from './ports.ts'
import { defaultThreads } from './process-cluster.ts'

const host = '127.0.0.1'

export type ServeOptions = SharedServerOptions & { readonly threads?: number }

export type Served = {
  readonly address: { readonly url: string; readonly port: number }
  readonly close: () => Promise<void>
}

/** Serves REST on a free port. */
export async function serveRest(node: LocalNode, options: ServeOptions): Promise<Served> {
  const { threads: count = defaultThreads, ...serving } = options
  const logger = listeningLogger()
  if (count === 0) {
    const api = await createApi({ ...serving, service: createService({ ...serving, node }), logger })
    await api.listen({ host, port: 0 })
    return api
  }
  const threads = new ClientThreads({ node, threadCount: count, serverOptions: serving, logger })
  await threads.listen({ host, port: 0 })
  const { port } = threads
  return { address: { url: `http://${host}:${port}`, port }, close: () => threads.close() }
}

export type ServedRedis = { readonly port: number; readonly close: () => Promise<void> }

/** Serves the Redis protocol on a free port. */
export async function serveRedis(node: LocalNode, options: ServeOptions): Promise<ServedRedis> {
  const { threads: count = defaultThreads, ...serving } = options
  const logger = listeningLogger()
  if (count === 0) {
    const server = await RedisServer.create({
      ...serving,
      service: createService({ ...serving, node }),
      logger,
    })
    await server.listen({ host, port: 0 })
    return server
  }
  // Uses a fixed port rather than port 0, which would give each thread a different port.
  const port = await freePorts(1)
  const threads = new ClientThreads({ node, threadCount: count, serverOptions: serving, logger })
  await threads.listen({ host, port: 0 }, { host, port })
  return { port, close: () => threads.close() }
}

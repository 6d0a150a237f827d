// Lets the threads of one node listen on the same port, but keeps a second node from joining them.
//
// The threads listen with `reusePort`. With that option, the operating system lets any process of the same
// user join the port, and divides the connections among them without an error. So the first thread checks
// that the port is free before it listens. A lock keeps other nodes out between the check and the call of
// `listen`.

import { once } from 'node:events'
import { createServer, type ListenOptions, type Server } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'

export type Address = { readonly host: string; readonly port: number }

/** Calls `listen`, with `reusePort` if another socket of this node has the port until that call has ended. */
export type TakeOverPort = <Result>(
  listen: (options: { readonly reusePort: boolean }) => Promise<Result>,
) => Promise<Result>

const lockTimeoutMs = 10_000

/** Calls `listen` if this address is free. Otherwise rejects with a message for operators. */
export async function claimPort<Result>(
  { host, port }: Address,
  listen: () => Promise<Result>,
): Promise<Result> {
  if (port === 0) return listen()
  const lock = await lockPort(port)
  try {
    const probeServer = await bind({ host, port, exclusive: true })
    if (probeServer === 'in use')
      throw new Error(`The address ${host}:${port} is in use: another process listens there`)
    await close(probeServer)
    return await listen()
  } finally {
    await close(lock)
  }
}

/**
 * Takes a lock for a port number, which other nodes on this machine respect. The lock is a Unix socket in
 * Linux's abstract namespace. Like the port, such a socket is private to its network namespace (a container),
 * and disappears when its process dies.
 */
async function lockPort(port: number): Promise<Server | undefined> {
  if (process.platform !== 'linux') return undefined
  const deadline = performance.now() + lockTimeoutMs
  while (performance.now() < deadline) {
    const lock = await bind({ path: `\0trivet-port-${port}` })
    if (lock !== 'in use') return lock
    await sleep(10)
  }
  throw new Error(`Port ${port} is in use: another node is about to listen there`)
}

async function bind(options: ListenOptions): Promise<Server | 'in use'> {
  const server = createServer((socket) => socket.destroy()).listen(options)
  try {
    await once(server, 'listening')
    return server
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'EADDRINUSE') return 'in use'
    throw error
  }
}

async function close(server: Server | undefined): Promise<void> {
  if (server !== undefined) await once(server.close(), 'close')
}

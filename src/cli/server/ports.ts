// Checks ports before anything starts, so that a port in use gives one clear error and not a half-started
// cluster.

import { once } from 'node:events'
import { connect, createServer } from 'node:net'

/**
 * Advice for the operator: `portHint` if the port is not available, and `hostHint` if the address does not
 * belong to this machine.
 */
export type ListenErrorHints = { readonly portHint: string; readonly hostHint: string }

/**
 * Rejects if this process cannot listen on an address. `listenerName` names the listener for the error
 * message. Changes nothing.
 */
export async function checkCanListen(
  { host, port }: { readonly host: string; readonly port: number },
  listenerName: string,
  hints: ListenErrorHints,
): Promise<void> {
  const failureReason = await whyCannotListen(host, port)
  if (failureReason === undefined) return
  if (failureReason === 'EADDRINUSE') {
    throw new Error(
      `Port ${port} on ${host} is in use, and the ${listenerName} needs it: stop the process that uses it, or ${hints.portHint}.`,
    )
  }
  if (failureReason === 'EADDRNOTAVAIL' || failureReason === 'ENOTFOUND') {
    throw new Error(
      `${host} is not an address of this machine, so the ${listenerName} cannot listen on it: ${hints.hostHint}.`,
    )
  }
  throw new Error(
    `Port ${port} on ${host}, which the ${listenerName} needs, cannot be opened (${failureReason}): ${hints.portHint}.`,
  )
}

async function whyCannotListen(host: string, port: number): Promise<string | undefined> {
  const server = createServer()
  try {
    server.listen({ host, port, exclusive: true })
    await once(server, 'listening')
    server.close()
    await once(server, 'close')
    return undefined
  } catch (error) {
    return error instanceof Error && 'code' in error ? String(error.code) : String(error)
  }
}

/**
 * How long to wait for a TCP connection, in milliseconds. It is short because the server is on this machine
 * or near it.
 */
const connectTimeoutMs = 1000

/** Whether something accepts connections at this URL. */
export async function isReachable(address: string): Promise<boolean> {
  const url = URL.parse(address)
  if (url === null) return false
  const host = url.hostname.replace(/^\[|\]$/g, '')
  const port = Number(url.port) || (url.protocol === 'https:' ? 443 : 80)
  const socket = connect({ host, port })
  try {
    await once(socket, 'connect', { signal: AbortSignal.timeout(connectTimeoutMs) })
    return true
  } catch {
    return false
  } finally {
    socket.destroy()
  }
}

/** Host and port of a multiaddr over TCP; undefined for any other. */
export function tcpAddress(multiaddr: string): { readonly host: string; readonly port: number } | undefined {
  const match = /^\/(?:ip4|ip6|dns|dns4|dns6)\/([^/]+)\/tcp\/(\d+)/.exec(multiaddr)
  return match === null ? undefined : { host: match[1] ?? '', port: Number(match[2]) }
}

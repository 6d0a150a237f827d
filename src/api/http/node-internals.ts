// Tests the undocumented behaviour of `node:http` that `FastConnection` relies on, because a later Node may
// change it.

import { Socket } from 'node:net'
import { http } from './node-http.ts'

/** The release line of the Node that Trivet's archives bring, and with which the tests run. */
const testedNode = '26.15'

/**
 * Throws with a message for the operator if `node:http` behaves differently. Plain `node:http` is no way out:
 * it still reads a request after its 408, so a refused write could take effect (`safety.md`, rule 17).
 */
export function requireKnownInternals(): void {
  const change = findChangedInternals()
  if (change !== undefined) throw changedInternalsError(change)
}

/** `change` says how `node:http` differs. */
export function changedInternalsError(change: string): Error {
  return new Error(
    `Trivet needs Node ${testedNode} with an unpatched node:http, because that module works differently in this Node ${process.versions.node} (${change}).`,
  )
}

/**
 * Probes `node:http` with an unconnected socket and a server that does not listen. Returns a description of
 * the first changed behaviour, or undefined if nothing has changed.
 */
function findChangedInternals(): string | undefined {
  const server = http.createServer()
  const socket = new Socket()
  let requestCount = 0
  // `emit` is replaced, so that instrumentation does not report the probe request.
  server.emit = (event: string) => {
    if (event === 'request') requestCount += 1
    return true
  }
  try {
    if (!Reflect.set(socket, 'push', socket.push)) return 'socket.push cannot be replaced'
    for (const attach of server.listeners('connection')) Reflect.apply(attach, server, [socket])
    const [feedParser, secondListener] = socket.listeners('data')
    if (feedParser === undefined || secondListener !== undefined)
      return 'the parser is not the one data listener'
    if (socket.on === Socket.prototype.on) return 'the parser does not notice new data listeners'
    if (Reflect.get(socket, '_paused') !== false) return 'socket._paused is missing'
    feedParser(Buffer.from('GET / HTTP/1.1\r\nHost: trivet\r\n\r\n'))
    return requestCount === 1 ? undefined : 'the data listener does not parse at once'
  } catch (error) {
    return String(error)
  } finally {
    socket.destroy()
  }
}

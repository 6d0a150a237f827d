// Calls the node of this machine for `trivet deploy`, because the operator's computer may reach it only over ssh.

import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import http from 'node:http'
import net from 'node:net'
import { text } from 'node:stream/consumers'
import tls from 'node:tls'

/**
 * Prints a JSON array with the status and body of each response. Status 0 means that there was none. Stops at
 * the first failure, so that a node that is not ready does not fill its log with refused requests.
 */
export async function printResponses(address, requests) {
  const responses = []
  for (const request of requests) {
    const response = await send(address, request).catch((error) => ({ status: 0, body: error.message }))
    responses.push(response)
    if (response.status !== 200) break
  }
  process.stdout.write(JSON.stringify(responses), () => process.exit())
}

async function send(address, { method = 'GET', path, token, body }) {
  const signal = AbortSignal.timeout(15_000)
  const socket = await connect(address, signal)
  if (token !== undefined && socket.encrypted) requireOwnCertificate(socket)
  const headers = {
    ...(token !== undefined && { authorization: `Bearer ${token}` }),
    ...(body !== undefined && { 'content-type': 'application/json' }),
  }
  const request = http.request({ ...address, method, path, headers, signal, createConnection: () => socket })
  const [response] = await once(request.end(JSON.stringify(body)), 'response')
  return { status: response.statusCode, body: await text(response) }
}

/** Empty for a node without TLS. */
const certificatePath = process.argv[2]

async function connect(address, signal) {
  const socket = certificatePath
    ? tls.connect({ ...address, rejectUnauthorized: false })
    : net.connect(address)
  await once(socket, certificatePath ? 'secureConnect' : 'connect', { signal })
  return socket
}

/** Compares with the file instead of asking a CA, so that an expired certificate can still be renewed. */
function requireOwnCertificate(socket) {
  const own = new X509Certificate(readFileSync(certificatePath))
  if (socket.getPeerCertificate().fingerprint256 !== own.fingerprint256)
    throw new Error(`the server does not use ${certificatePath}`)
}

// Sends single requests to a node, for setup and checks outside the measured loads.

import { Agent, request } from 'node:http'
import { Agent as TlsAgent } from 'node:https'
import type { Exchange } from './engine.ts'
import { ca } from './tls.ts'

export type Reply = { readonly status: number; readonly body: string }

/** A put that makes a new key is 201 at Trivet and 200 at etcd. */
export function isDone({ status }: Reply): boolean {
  return status === 200 || status === 201
}

const plainAgent = new Agent({ keepAlive: true })
const tlsAgent = new TlsAgent({ keepAlive: true, ca })

/** Sends one request and reads its answer. Rejects when there is none within `timeoutMs`. */
export function exchange(
  url: string,
  { method, path, headers, body }: Exchange,
  {
    timeoutMs = 10_000,
    agent = url.startsWith('https:') ? tlsAgent : plainAgent,
  }: { readonly timeoutMs?: number; readonly agent?: Agent } = {},
): Promise<Reply> {
  const { protocol, hostname, port } = new URL(url)
  const { promise, resolve, reject } = Promise.withResolvers<Reply>()
  const length = body === undefined ? {} : { 'content-length': String(body.length) }
  const signal = AbortSignal.timeout(timeoutMs)
  const sent = request(
    { agent, protocol, hostname, port, path, method, headers: { ...headers, ...length }, signal },
    (answer) => {
      let text = ''
      answer.setEncoding('utf8')
      answer.on('data', (part: string) => {
        text += part
      })
      answer.once('end', () => resolve({ status: answer.statusCode ?? 0, body: text }))
      answer.once('error', reject)
    },
  )
  sent.once('error', reject)
  sent.end(body)
  return promise
}

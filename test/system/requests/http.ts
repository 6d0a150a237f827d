// Sends one generated HTTP request on its own connection, and checks that the response is a documented one.

import assert from 'node:assert/strict'
import http, { type IncomingMessage } from 'node:http'
import { checkSuccess, errorStatuses } from './documented.ts'
import type { Draw } from './draw.ts'
import {
  drawHangUp,
  type HangUp,
  type Request,
  type Response,
  responseTimeoutMs,
  type Sender,
} from './request.ts'

type Texts = Readonly<Record<string, string | readonly string[] | undefined>>

export type HttpInput = {
  readonly method: string
  /** The path template, with `{name}` for each of `params`. */
  readonly route: string
  readonly params?: Readonly<Record<string, string>>
  readonly query?: Texts
  readonly headers?: Texts
  readonly body?: Uint8Array | undefined
}

type Received = { readonly message: IncomingMessage; readonly text: string; readonly isWhole: boolean }

export function httpRequest(draw: Draw, input: HttpInput): Request {
  const hangUp = drawHangUp(draw)
  return {
    input: { ...input, hangUp },
    mayUseOldGrants:
      input.query?.['consistency'] === 'stale' ||
      input.query?.['maxStale'] !== undefined ||
      ['/v1/cluster', '/metrics', '/v1/batch', '/v1/sessions'].includes(input.route),
    send: async (sender) => {
      const agent = new http.Agent({ keepAlive: true, maxSockets: 1 })
      try {
        await exchange(agent, sender, { method: 'GET', route: '/v1/me' })
        await sender.connected()
        const received = await exchange(agent, sender, input, hangUp)
        if (received === undefined) return { outcome: 'abandoned', code: 'hung up', text: '' }
        return await check(input, received, sender)
      } finally {
        agent.destroy()
      }
    },
  }
}

async function check(
  input: HttpInput,
  { message, text, isWhole }: Received,
  sender: Sender,
): Promise<Response> {
  const { statusCode: status = 0, headers } = message
  const isMattermost = input.route.startsWith('/plugins/')
  if (status >= 400) {
    const code = String(headers['trivet-error'])
    // The Mattermost API uses different statuses for some error codes.
    const isDocumented =
      errorStatuses.get(code) === status ||
      (isMattermost && errorStatuses.has(code) && [400, 401, 404, 500].includes(status))
    assert(isDocumented, `the error ${status} ${code} is not documented: ${text}`)
    return { outcome: code === 'outcome-unknown' ? 'unknown' : 'refused', code, text }
  }
  const isJson = isWhole && text !== '' && headers['content-type']?.startsWith('application/json') === true
  if (isMattermost) assert.equal(status, 200)
  // The check is skipped for an empty parameter, because the path may then match another route.
  else if (!Object.values(input.params ?? {}).includes(''))
    await checkSuccess(sender.httpPort, input, { status, json: isJson ? text : undefined })
  if (input.route !== '/v1/batch') return { outcome: 'accepted', code: String(status), text }
  assert(
    !text.includes('urn:trivet:internal'),
    `an operation of the batch met a defect: ${text.slice(0, 500)}`,
  )
  if (!isWhole || text.includes('outcome-unknown')) return { outcome: 'unknown', code: '200', text }
  return { outcome: isJson && !text.includes('"status":20') ? 'refused' : 'accepted', code: '200', text }
}

/**
 * Sends the request and reads the response. Resolves with undefined if the client disconnected before the end
 * of its request.
 */
function exchange(
  agent: http.Agent,
  sender: Sender,
  input: HttpInput,
  hangUp?: HangUp,
): Promise<Received | undefined> {
  const { method, body } = input
  const { promise, resolve, reject } = Promise.withResolvers<Received | undefined>()
  const given = {
    authorization: `Bearer ${sender.secret}`,
    'content-length': body && String(body.length),
    ...input.headers,
  }
  // Replaces control characters, which Node refuses to send. `raw.ts` covers them.
  const headers = Object.fromEntries(
    pairs(given).map(([name, value]) => [name, value.replace(/[^ -~\x80-\xff]/g, '\xff')]),
  )
  const request = http.request({
    agent,
    host: '127.0.0.1',
    port: sender.httpPort,
    method,
    path: pathOf(input),
    headers,
    timeout: responseTimeoutMs,
  })
  request.on('error', reject).on('timeout', () => reject(new Error('the node does not respond')))
  request.on('response', (message) => {
    const chunks: Buffer[] = []
    let left = hangUp?.receivedBytes ?? Number.POSITIVE_INFINITY
    const done = (isWhole: boolean) => resolve({ message, isWhole, text: Buffer.concat(chunks).toString() })
    message.on('error', reject).on('end', () => done(true))
    message.on('data', (chunk: Buffer) => {
      chunks.push(chunk)
      left -= chunk.length
      // Stops reading at the first progress event, because a watch never ends on its own.
      if (left > 0 && !chunk.includes('event: progress')) return
      done(false)
      message.destroy()
    })
  })
  if (hangUp?.sentShare === undefined || body === undefined || body.length === 0) request.end(body)
  else request.write(body.subarray(0, Math.floor(body.length * hangUp.sentShare)), () => resolve(undefined))
  return promise
}

function pathOf({ route, params = {}, query = {} }: HttpInput): string {
  const search = pairs(query)
    .map(([name, value]) => `${name}=${escaped(value)}`)
    .join('&')
  return (
    route.replace(/\{(\w+)\}/g, (_, name: string) => escaped(params[name] ?? '')) + (search && `?${search}`)
  )
}

/**
 * Escapes a path segment, but keeps percent signs and turns a lone surrogate into invalid UTF-8, so that
 * malformed paths are sent too.
 */
function escaped(text: string): string {
  return encodeURIComponent(text.toWellFormed()).replaceAll('%25', '%').replaceAll('%EF%BF%BD', '%ED%A0%80')
}

function pairs(texts: Texts): (readonly [string, string])[] {
  return Object.entries(texts).flatMap(([name, values = []]) =>
    [values].flat().map((value) => [name, value] as const),
  )
}

// The REST calls of leases.

import { TrivetError } from '../../protocol/errors.ts'
import type { LeaseDescription } from '../../protocol/leases.ts'
import { LeaseDetails, LeaseList } from '../../protocol/leases.ts'
import type { LeaseBackend, RenewalOptions } from '../model/backend.ts'
import { readInteger, readString } from '../model/fields.ts'
import type { CallOptions } from '../model/types.ts'
import { type LeaseOp, workOfLease } from '../model/work.ts'
import type { ApiRequest } from '../transport/call.ts'
import type { BatchItem } from '../transport/codec.ts'
import { queryString } from '../transport/paths.ts'
import { parseResponse, parseResponseAs } from '../transport/responses.ts'
import type { HttpResponse } from '../transport/retry-rules.ts'

type SendApiRequest = (request: ApiRequest) => Promise<HttpResponse>
type KeepRoom = Required<LeaseBackend>['keepRoomForRenewals']

export class RestLeases {
  readonly keepRoomForRenewals: KeepRoom
  readonly #send: SendApiRequest

  constructor(send: SendApiRequest, keepRoomForRenewals: KeepRoom) {
    this.keepRoomForRenewals = keepRoomForRenewals
    this.#send = send
  }

  async grant(ttl: string, { signal }: CallOptions): Promise<string> {
    const jsonContent = { headers: { 'Content-Type': 'application/json' }, body: JSON.stringify({ ttl }) }
    const response = await this.#send({
      method: 'POST',
      path: '/v1/leases',
      ...jsonContent,
      ...batchingOf({ op: 'grantLease', ttl }),
      effect: 'once',
      signal,
    })
    return parseResponse(response, true, (body) => readString(body, 'lease'))
  }

  /** Renews a lease, and resolves with its new expiry in ISO 8601. */
  async renew(id: string, { signal, hedgeMs }: RenewalOptions): Promise<string> {
    // `effect: 'none'` lets the client always retry this request, as it does a read. That is safe, because
    // renewing a lease twice does no harm.
    const response = await this.#send({
      method: 'POST',
      path: `${leasePath(id)}/renew`,
      ...batchingOf({ op: 'renewLease', lease: id }),
      effect: 'none',
      signal,
      hedgeMs,
    })
    return parseResponse(response, true, (body) => readString(body, 'expires'))
  }

  async revoke(
    id: string,
    { signal }: CallOptions,
  ): Promise<{ readonly revision: number; readonly deleted: number }> {
    const response = await this.#send({
      method: 'DELETE',
      path: leasePath(id),
      ...batchingOf({ op: 'revokeLease', lease: id }),
      effect: 'once',
      signal,
    })
    return parseResponse(response, true, (body) => ({
      revision: readInteger(body, 'revision'),
      deleted: readInteger(body, 'deleted'),
    }))
  }

  async inspect(id: string, { signal }: CallOptions): Promise<LeaseDetails> {
    const response = await this.#send({ method: 'GET', path: leasePath(id), effect: 'none', signal })
    return parseResponseAs(response, LeaseDetails)
  }

  async list({ signal }: CallOptions): Promise<readonly LeaseDescription[]> {
    const leases: LeaseDescription[] = []
    let cursor: string | undefined
    do {
      const path = `/v1/leases${queryString({ cursor })}`
      const page = parseResponseAs(
        await this.#send({ method: 'GET', path, effect: 'none', signal }),
        LeaseList,
      )
      leases.push(...page.leases)
      cursor = page.cursor
    } while (cursor !== undefined)
    return leases
  }
}

/** Lets a call share a request. Otherwise a client would need a connection for each of its leases. */
function batchingOf(batchItem: BatchItem & { readonly op: LeaseOp }) {
  return { batchItem, work: workOfLease(batchItem.op) }
}

/**
 * Returns the REST path of a lease. The id is validated first, because `fetch` would resolve an id such as
 * `..` to another route.
 */
function leasePath(id: string): string {
  if (/^[0-9a-f]{32}$/.test(id)) return `/v1/leases/${id}`
  throw new TrivetError('invalid-request', 'lease must be the id of a lease, 32 hex digits', {
    field: 'lease',
  })
}

// The calls for the audit log and the usage.

import type { AuditDetails, AuditPage, AuditQuery } from '../protocol/audit.ts'
import type { ClusterUsage, Usage, UsageCounts } from '../protocol/usage.ts'
import type { ApiRequest } from './transport/call.ts'
import { queryString } from './transport/paths.ts'
import {
  boolean,
  type Fields,
  fields,
  list,
  measure,
  number,
  optional,
  read,
  string,
  strings,
} from './transport/responses.ts'
import type { HttpResponse } from './transport/retry-rules.ts'
import type { CallOptions } from './types.ts'

/** `since` is a `Date`, a time with a zone, or a duration before now such as `30m`. */
export type AuditOptions = AuditQuery<Date | string> &
  CallOptions & {
    /** With `stale` a node responds from its own state, also without a leader. */
    readonly consistency?: 'linearizable' | 'stale' | undefined
  }

/** `limit`: how many of the busiest tokens are listed; 100 by default, at most 1,000. */
export type UsageOptions = CallOptions & { readonly limit?: number | undefined }

/** An invalid date becomes a text that the node refuses. */
export function sinceText(since: AuditOptions['since']): string | undefined {
  return since instanceof Date ? String(since.toJSON()) : since
}

export function auditRequest({
  by,
  action,
  store,
  since,
  before,
  limit,
  consistency,
  signal,
}: AuditOptions): ApiRequest {
  const query = {
    by,
    action,
    store,
    since: sinceText(since),
    before: before?.toString(),
    limit: limit?.toString(),
    consistency,
  }
  return { method: 'GET', path: `/v1/audit${queryString(query)}`, effect: 'none', signal }
}

export function readAudit(response: HttpResponse): AuditPage {
  return read(response, false, (body) => ({
    entries: list(body, 'entries').map((row) => ({
      id: number(row, 'id'),
      time: new Date(string(row, 'time')),
      revision: number(row, 'revision'),
      token: string(row, 'token'),
      action: string(row, 'action'),
      ...optional(row, 'store', string),
      details: fields(row['details']) as AuditDetails,
    })),
    ...optional(body, 'next', number),
    recording: boolean(body, 'recording'),
  }))
}

export function usageRequest({ limit, signal }: UsageOptions): ApiRequest {
  return {
    method: 'GET',
    path: `/v1/usage${queryString({ limit: limit?.toString() })}`,
    effect: 'none',
    signal,
  }
}

export function readUsage(response: HttpResponse): ClusterUsage {
  return read(response, false, (body) => ({
    tokens: list(body, 'tokens').map((row) => ({ token: string(row, 'token'), ...usageOf(row) })),
    other: usageOf(fields(body['other'])),
    nodes: strings(body, 'nodes'),
    missing: strings(body, 'missing'),
  }))
}

function usageOf(row: Fields): Usage {
  return { perSecond: countsOf(fields(row['perSecond'])), total: countsOf(fields(row['total'])) }
}

function countsOf(row: Fields): UsageCounts {
  return {
    reads: measure(row, 'reads'),
    writes: measure(row, 'writes'),
    readBytes: measure(row, 'readBytes'),
    writtenBytes: measure(row, 'writtenBytes'),
  }
}

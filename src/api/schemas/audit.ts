// The schemas of the audit log and of the usage.

import { auditActions, auditPageLimits } from '../../protocol/audit.ts'
import * as Type from '../../protocol/json-schema.ts'
import { usageLimits } from '../../protocol/usage.ts'
import { ReadQuery } from './keys.ts'

const closed = { additionalProperties: false } as const
const { consistency, minRevision } = ReadQuery.properties

function limitOf(what: string, maximum: number, byDefault: number) {
  return Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum,
      description: `The maximum number of ${what}; ${byDefault} by default`,
    }),
  )
}

export const AuditQuery = Type.Object(
  {
    by: Type.Optional(Type.String({ description: 'Only actions of the token with this name' })),
    action: Type.Optional(Type.Enum(auditActions, { title: 'AuditAction' })),
    store: Type.Optional(Type.String({ description: 'Only actions on this store' })),
    since: Type.Optional(
      Type.String({ description: 'A duration before now, or a time with a zone', examples: ['30m'] }),
    ),
    before: Type.Optional(
      Type.Integer({ minimum: 1, description: 'Only entries with a lower id: `next` of the previous page' }),
    ),
    limit: limitOf('entries', auditPageLimits.entries, auditPageLimits.defaultEntries),
    consistency,
    minRevision,
  },
  closed,
)

export const AuditPage = Type.Object(
  {
    entries: Type.Array(
      Type.Object(
        {
          id: Type.Integer({ minimum: 1 }),
          time: Type.String({ format: 'date-time' }),
          revision: Type.Integer({ minimum: 0 }),
          token: Type.String({ description: 'The name of the token' }),
          action: Type.String(),
          store: Type.Optional(Type.String()),
          details: Type.Unknown({
            description: 'An object of strings, numbers and booleans, which depend on the action',
          }),
        },
        { title: 'AuditEntry' },
      ),
    ),
    next: Type.Optional(Type.Integer({ description: '`before` for the next page; absent on the last one' })),
    recording: Type.Boolean({ description: 'False until every member is upgraded' }),
  },
  { title: 'AuditPage', description: 'One page of the audit log' },
)

export const UsageQuery = Type.Object(
  { limit: limitOf('tokens', usageLimits.tokens, usageLimits.defaultTokens) },
  closed,
)

const counts = {
  reads: Type.Number(),
  writes: Type.Number(),
  readBytes: Type.Number(),
  writtenBytes: Type.Number(),
}

const usage = {
  perSecond: Type.Object(counts, {
    title: 'UsageRates',
    description: 'Keys and bytes of values, as the mean of the last minute',
  }),
  total: Type.Object(counts, {
    title: 'UsageTotals',
    description: 'Keys and bytes of values since each node was started',
  }),
}

export const ClusterUsage = Type.Object(
  {
    tokens: Type.Array(Type.Object({ token: Type.String(), ...usage }, { title: 'TokenUsage' })),
    other: Type.Object(usage, {
      title: 'OtherUsage',
      description: 'The sum of all tokens that are not listed',
    }),
    nodes: Type.Array(Type.String(), { description: 'The members whose load is included' }),
    missing: Type.Array(Type.String(), {
      description: 'The members that did not respond, or are not upgraded',
    }),
  },
  { title: 'ClusterUsage', description: 'The busiest tokens first' },
)

// The parameters of the audit log and of the usage.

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

export const UsageQuery = Type.Object(
  { limit: limitOf('tokens', usageLimits.tokens, usageLimits.defaultTokens) },
  closed,
)

// The query parameters of the routes for the audit log and for the load by token.

import { auditActions, auditPageLimits } from '../../protocol/audit.ts'
import * as Type from '../../protocol/json-schema.ts'
import { usageLimits } from '../../protocol/usage.ts'
import { closedObject, optionalLimit, optionalText } from './fields.ts'
import { ReadQuery } from './keys.ts'

const { consistency, minRevision } = ReadQuery.properties

export const AuditQuery = closedObject({
  by: optionalText('Only actions of the token with this name'),
  action: Type.Optional(Type.Enum(auditActions, { title: 'AuditAction' })),
  store: optionalText('Only actions on this store'),
  since: Type.Optional(
    Type.String({ description: 'A duration before now, or a time with a zone', examples: ['30m'] }),
  ),
  before: Type.Optional(
    Type.Integer({ minimum: 1, description: 'Only entries with a lower id: `next` of the previous page' }),
  ),
  limit: optionalLimit(
    auditPageLimits.entries,
    `The maximum number of entries; ${auditPageLimits.defaultEntries} by default`,
  ),
  consistency,
  minRevision,
})

export const UsageQuery = closedObject({
  limit: optionalLimit(
    usageLimits.tokens,
    `The maximum number of tokens; ${usageLimits.defaultTokens} by default`,
  ),
})

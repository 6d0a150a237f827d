// The schemas of requests for a revert and a partial restore.

import * as Type from '../../protocol/json-schema.ts'
import { operationLimits } from '../../protocol/rest.ts'

const closed = { additionalProperties: false } as const
const text = (description: string) => Type.Optional(Type.String({ description }))
const flag = (description: string) => Type.Optional(Type.Boolean({ description }))
const revision = (description: string) =>
  Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER, description })

const shared = {
  includeExpired: flag("Also write values that have expired. They get the store's default TTL"),
  dryRun: flag('Report what would change, and write nothing'),
}

export const RevertQuery = Type.Object(
  {
    key: text('Only this key'),
    prefix: text('Only keys that begin with this'),
    all: flag('The whole store; excludes key and prefix'),
    to: Type.String({ description: 'A revision, or a time with its zone: 2027-01-31T12:00:00Z' }),
    by: text('Only the changes of the token with this name'),
    includeMinted: flag('With `by`: also the changes of the tokens that it has minted'),
    asOf: Type.Optional(revision('From a dry run: keys that changed after it are skipped')),
    cursor: text('From the previous page, with the same query'),
    ...shared,
  },
  closed,
)

export const RestoreQuery = Type.Object(
  {
    prefix: text('All keys begin with this'),
    from: text('The store in the backup, for the audit record'),
    backupRevision: Type.Optional(revision('The revision of the backup, for the audit record')),
    continued: flag('An earlier request of this restore has made the audit entry'),
    cursor: text('In a dry run: from the previous response, so that its keys count against the quotas'),
    ifAbsent: flag('Skip keys that exist'),
    ...shared,
  },
  closed,
)

export const RestoreBody = Type.Object(
  {
    keys: Type.Array(
      Type.Object(
        {
          key: Type.String(),
          value: Type.String({ description: 'Base64 in JSON, bytes in MessagePack' }),
          contentType: Type.String(),
          expires: text('Never, if absent'),
        },
        { title: 'BackupKey', ...closed },
      ),
      { maxItems: operationLimits.operations },
    ),
  },
  { title: 'RestoreBody', ...closed },
)

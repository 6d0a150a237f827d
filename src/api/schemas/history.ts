// The parameters and responses of the routes for a store's history.

import { historyLimits } from '../../protocol/history.ts'
import * as Type from '../../protocol/json-schema.ts'
import { HolderId } from './admin.ts'
import { ReadQuery } from './keys.ts'

const closed = { additionalProperties: false } as const
const text = (description: string) => Type.Optional(Type.String({ description }))
const flag = (description: string) => Type.Optional(Type.Boolean({ description }))

const selection = {
  key: text('Only this key; excludes prefix'),
  prefix: text('Only keys that begin with this'),
  from: text('Only changes after this revision or time (ISO 8601 with a zone); by default all that are kept'),
  by: text('Only changes by the token with this name'),
  values: flag('With values, in base64'),
  limit: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: historyLimits.max,
      description: `The maximum number of items; ${historyLimits.default} by default. Pages are bounded by bytes too`,
    }),
  ),
  cursor: text('From the previous page, with the same query'),
  ...ReadQuery.properties,
}

export const HistoryQuery = Type.Object(
  {
    ...selection,
    to: text('Only changes up to this revision or time'),
    order: Type.Optional(
      Type.Enum(['newest', 'oldest'], {
        title: 'HistoryOrder',
        description: 'Which change comes first; newest by default',
      }),
    ),
  },
  closed,
)

export const ChangedKeysQuery = Type.Object(
  { ...selection, deleted: flag('Only keys whose last change removed them') },
  closed,
)

export const PurgeQuery = Type.Object(
  {
    key: Type.String({ description: 'The key whose earlier values are removed' }),
    cursor: text('From the previous response'),
  },
  closed,
)

export const AppPurgeQuery = Type.Object(
  { ...PurgeQuery.properties, user: Type.Optional(HolderId), bot: Type.Optional(HolderId) },
  closed,
)

const Timestamp = Type.String({ format: 'date-time' })

const Version = Type.Optional(
  Type.Object(
    {
      revision: Type.Integer(),
      size: Type.Integer(),
      contentType: Type.String(),
      expires: Type.Optional(Timestamp),
      leased: flag('The key was attached to a lease'),
      value: text('Base64; only with values=true'),
      purged: flag('An admin has purged the value'),
    },
    { title: 'Version' },
  ),
)

const stamp = {
  type: Type.Enum(['set', 'delete', 'expire'], { title: 'ChangeType' }),
  revision: Type.Integer(),
  time: Timestamp,
  by: text('The name of the token; absent for expire'),
}

const paging = {
  cursor: text('Asks for the next page; absent on the last one. A page with a cursor may be empty'),
  revision: Type.Integer({ description: 'The revision at which the page was read' }),
}

export const HistoryPage = Type.Object(
  {
    changes: Type.Array(
      Type.Object({ key: Type.String(), ...stamp, before: Version, after: Version }, { title: 'Change' }),
    ),
    ...paging,
  },
  { title: 'HistoryPage', description: 'One page of changes in the order of their revisions' },
)

export const ChangedKeysPage = Type.Object(
  {
    keys: Type.Array(
      Type.Object(
        {
          key: Type.String(),
          before: Version,
          current: Version,
          last: Type.Object(stamp, { title: 'LastChange' }),
          changedByOthers: flag(
            'With by: another token has changed the key after the first change by that token',
          ),
        },
        { title: 'ChangedKey' },
      ),
    ),
    ...paging,
  },
  { title: 'ChangedKeysPage', description: 'One page of changed keys in the order of their bytes' },
)

export const Purged = Type.Object(
  { purged: Type.Integer(), cursor: text('The purge is incomplete: repeat the request with this cursor') },
  { title: 'Purged', description: 'How many values were removed' },
)

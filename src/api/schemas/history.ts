// The parameters of the routes for a store's history.

import { historyLimits } from '../../protocol/history.ts'
import * as Type from '../../protocol/json-schema.ts'
import { UserOrBotId } from './admin.ts'
import { closedObject, optionalFlag, optionalLimit, optionalText } from './fields.ts'
import { ReadQuery } from './keys.ts'

const changeFilterParameters = {
  key: optionalText('Only this key; excludes prefix'),
  prefix: optionalText('Only keys that begin with this prefix'),
  from: optionalText(
    'Only changes after this revision or time (ISO 8601 with a zone); by default all that are kept',
  ),
  by: optionalText('Only changes by the token with this name'),
  includeMinted: optionalFlag('With `by`: also changes by the tokens that it has minted'),
  values: optionalFlag('Include the values, in base64'),
  limit: optionalLimit(
    historyLimits.max,
    `The maximum number of items; ${historyLimits.default} by default. Pages are bounded by bytes too`,
  ),
  cursor: optionalText('The cursor of the previous page. The query must stay the same'),
  ...ReadQuery.properties,
}

export const HistoryQuery = closedObject({
  ...changeFilterParameters,
  to: optionalText('Only changes up to this revision or time'),
  order: Type.Optional(
    Type.Enum(['newest', 'oldest'], {
      title: 'HistoryOrder',
      description: 'Which change comes first; newest by default',
    }),
  ),
})

export const ChangedKeysQuery = closedObject({
  ...changeFilterParameters,
  deleted: optionalFlag('Only keys whose last change removed them'),
})

export const PurgeQuery = closedObject({
  key: Type.String({ description: 'The key whose earlier values are removed' }),
  cursor: optionalText('The cursor of the previous response'),
})

export const AppPurgeQuery = closedObject({
  ...PurgeQuery.properties,
  user: Type.Optional(UserOrBotId),
  bot: Type.Optional(UserOrBotId),
})

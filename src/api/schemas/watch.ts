// The query parameters of the route that watches keys.

import * as Type from '../../protocol/json-schema.ts'
import { maxWatchRanges } from '../../protocol/rest.ts'
import { closedObject, optionalFlag } from './fields.ts'

/** Matches a position in the order of all changes: `<revision>` or `<revision>.<n>`. */
export const watchPositionPattern = '^(0|[1-9]\\d{0,15})(\\.[1-9]\\d{0,9})?$'

function repeatableParameter(description: string) {
  return Type.Optional(Type.Array(Type.String(), { maxItems: maxWatchRanges, description }))
}

export const WatchQuery = closedObject({
  prefix: repeatableParameter('Only keys that begin with this prefix; may be given several times'),
  key: repeatableParameter('Only this key; may be given several times'),
  from: Type.Optional(
    Type.String({
      pattern: watchPositionPattern,
      description:
        'Begin after this position: the id of an event, or the revision of a read. Last-Event-ID takes precedence',
    }),
  ),
  snapshot: optionalFlag('Begin with every current key, as set events without an id'),
  values: optionalFlag('Include the values in the events'),
})

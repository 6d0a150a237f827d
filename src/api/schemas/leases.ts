// The schemas of requests for leases.

import * as Type from '../../protocol/json-schema.ts'
import { LeaseGranted, maxListedLeases } from '../../protocol/leases.ts'
import { Duration } from '../../protocol/settings.ts'
import { ReadQuery } from './keys.ts'

const closed = { additionalProperties: false } as const

export const LeaseParams = Type.Object({ lease: LeaseGranted.properties.lease })

export const NewLease = Type.Object(
  { ttl: Duration },
  { title: 'NewLease', ...closed, examples: [{ ttl: '10s' }] },
)

export const Renewal = Type.Object(
  {},
  { title: 'Renewal', ...closed, description: 'Empty or absent: a lease keeps its ttl' },
)

export const LeaseListQuery = Type.Object(
  {
    ...ReadQuery.properties,
    limit: Type.Optional(Type.Integer({ minimum: 1, maximum: maxListedLeases })),
    cursor: Type.Optional(Type.String({ description: 'From the previous page' })),
  },
  closed,
)

// The schemas of leases.

import * as Type from '../../protocol/json-schema.ts'
import { maxListedLeases } from '../../protocol/leases.ts'
import { ReadQuery } from './keys.ts'
import { Duration } from './settings.ts'

const closed = { additionalProperties: false } as const

const lease = Type.String({ description: 'The id of a lease' })
const expires = Type.String({ format: 'date-time', description: 'When it ends, unless it is renewed' })

const description = {
  lease,
  owner: Type.String({ description: 'The name of the token that created it' }),
  ttl: Duration,
  expires,
  keyCount: Type.Integer({ minimum: 0 }),
}

export const LeaseParams = Type.Object({ lease })

export const NewLease = Type.Object(
  { ttl: Duration },
  { title: 'NewLease', ...closed, examples: [{ ttl: '10s' }] },
)

export const LeaseGranted = Type.Object(
  { lease, ttl: Duration },
  { title: 'LeaseGranted', description: 'The lease was created' },
)

export const Renewal = Type.Object(
  {},
  { title: 'Renewal', ...closed, description: 'Empty or absent: a lease keeps its ttl' },
)

export const LeaseRenewed = Type.Object(
  { lease, expires },
  { title: 'LeaseRenewed', description: 'The lease was renewed' },
)

export const LeaseRevoked = Type.Object(
  { lease, revision: Type.Integer({ minimum: 0 }), deleted: Type.Integer({ minimum: 0 }) },
  { title: 'LeaseRevoked', description: 'The lease and its keys were deleted' },
)

export const LeaseDetails = Type.Object(
  {
    ...description,
    keys: Type.Array(Type.Object({ store: Type.String(), key: Type.String() }, { title: 'LeasedKey' })),
  },
  { title: 'LeaseDetails', description: 'A lease with its first keys: at most 1,000, and 64 KiB' },
)

export const LeaseListQuery = Type.Object(
  {
    ...ReadQuery.properties,
    limit: Type.Optional(Type.Integer({ minimum: 1, maximum: maxListedLeases })),
    cursor: Type.Optional(Type.String({ description: 'From the previous page' })),
  },
  closed,
)

export const LeaseList = Type.Object(
  {
    leases: Type.Array(Type.Object(description, { title: 'LeaseDescription' })),
    cursor: Type.Optional(Type.String({ description: 'Absent on the last page' })),
  },
  { title: 'LeaseList', description: 'One page of leases, by id' },
)

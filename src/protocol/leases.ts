// The responses about leases.

import * as Type from './json-schema.ts'
import { Duration } from './settings.ts'

/** The default and maximum number of leases in one page of the list. */
export const maxListedLeases = 1000

const LeaseId = Type.String({ description: 'The id of a lease' })

const LeaseExpiry = Type.String({ format: 'date-time', description: 'When the lease ends, unless renewed' })

const leaseFields = {
  /** The id of the lease. */
  lease: LeaseId,
  /** The name of the token that created the lease. */
  owner: Type.String({ description: 'The name of the token that created it' }),
  /** How long the lease lasts after each renewal, as a duration such as `10s`. */
  ttl: Duration,
  /** When the lease ends unless it is renewed, in ISO 8601. */
  expires: LeaseExpiry,
  keyCount: Type.Integer({ minimum: 0 }),
}

const LeaseDescription = Type.Object(leaseFields, { title: 'LeaseDescription' })

export type LeaseDescription = Type.Static<typeof LeaseDescription>

export const LeaseGranted = Type.Object(
  { lease: LeaseId, ttl: Duration },
  { title: 'LeaseGranted', description: 'The lease was created' },
)

export const LeaseRenewed = Type.Object(
  { lease: LeaseId, expires: LeaseExpiry },
  { title: 'LeaseRenewed', description: 'The lease was renewed' },
)

export const LeaseRevoked = Type.Object(
  { lease: LeaseId, revision: Type.Integer({ minimum: 0 }), deleted: Type.Integer({ minimum: 0 }) },
  { title: 'LeaseRevoked', description: 'The lease and its keys were deleted' },
)

export const LeaseDetails = Type.Object(
  {
    ...leaseFields,
    keys: Type.Array(Type.Object({ store: Type.String(), key: Type.String() }, { title: 'LeasedKey' })),
  },
  { title: 'LeaseDetails', description: 'A lease with its first keys: at most 1,000, and 64 KiB' },
)

/** A lease with a list of its keys. The list is cut off at 1,000 keys or 64 KiB. */
export type LeaseDetails = LeaseDescription & Type.Static<typeof LeaseDetails>

export const LeaseList = Type.Object(
  {
    leases: Type.Array(LeaseDescription),
    cursor: Type.Optional(Type.String({ description: 'Absent on the last page' })),
  },
  { title: 'LeaseList', description: 'One page of leases, by id' },
)

// The schemas of requests for leases.

import * as Type from '../../protocol/json-schema.ts'
import { LeaseGranted, maxListedLeases } from '../../protocol/leases.ts'
import { Duration } from '../../protocol/settings.ts'
import { closedObject, optionalText } from './fields.ts'
import { ReadQuery } from './keys.ts'

export const LeaseParams = Type.Object({ lease: LeaseGranted.properties.lease })

export const NewLease = closedObject({ ttl: Duration }, 'NewLease', { examples: [{ ttl: '10s' }] })

export const RenewLeaseRequest = closedObject({}, 'Renewal', {
  description: 'The body is empty or absent, because a lease keeps its TTL',
})

export const LeaseListQuery = closedObject({
  ...ReadQuery.properties,
  limit: Type.Optional(Type.Integer({ minimum: 1, maximum: maxListedLeases })),
  cursor: optionalText('The cursor of the previous page'),
})

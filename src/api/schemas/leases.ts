// The schemas of requests for leases.

import * as Type from '../../protocol/json-schema.ts'
import { LeaseGranted, maxListedLeases } from '../../protocol/leases.ts'
import { Duration } from '../../protocol/settings.ts'
import { closed, text } from './fields.ts'
import { ReadQuery } from './keys.ts'

export const LeaseParams = Type.Object({ lease: LeaseGranted.properties.lease })

export const NewLease = closed({ ttl: Duration }, 'NewLease', { examples: [{ ttl: '10s' }] })

export const Renewal = closed({}, 'Renewal', { description: 'Empty or absent: a lease keeps its ttl' })

export const LeaseListQuery = closed({
  ...ReadQuery.properties,
  limit: Type.Optional(Type.Integer({ minimum: 1, maximum: maxListedLeases })),
  cursor: text('From the previous page'),
})

// The dependencies that all parts of one thread's service share.

import type { NodeApi } from '../node/node-api.ts'
import type { Clock } from '../runtime/clock.ts'
import type { Authorizer } from './authorizer.ts'
import type { Limits } from './limits.ts'

export type ServiceContext = {
  readonly node: NodeApi
  readonly auth: Authorizer
  readonly limits: Limits
  readonly clock: Clock
}

/** Finds the token of a subject by its plain name. See `JwtLogins.tokenNameOf`. */
export type SubjectLookup = (plainName: string) => Promise<string | undefined>

export abstract class ServicePart {
  protected readonly node: NodeApi
  protected readonly auth: Authorizer
  protected readonly limits: Limits
  protected readonly clock: Clock

  constructor({ node, auth, limits, clock }: ServiceContext) {
    this.node = node
    this.auth = auth
    this.limits = limits
    this.clock = clock
  }
}

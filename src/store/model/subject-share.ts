// A subject is an external identity, such as a user, that logs in under a login rule. All subjects of a rule
// share one team's limits. This file computes the part of those limits that a single subject may use
// (`safety.md`, rule 39).

import { nameOfIdentity, type Owner } from './identity.ts'
import type { Token } from './tokens.ts'

/** A share is an integer in thousandths, so this value means 100%. */
export const fullShareInThousandths = 1000

/** Returns the part of a limit that a subject with this share may use. The result is at least 1. */
export function limitForShare(limit: number, share: number): number {
  return Math.max(1, Math.floor((limit * share) / fullShareInThousandths))
}

/**
 * Returns the map key under which a lease, session or idempotency key counts against its subject (a logged-in
 * identity). Returns undefined if the owner is the first token of its team, because such a token does not
 * come from a login.
 *
 * The map key contains the token's name instead of its identity. A subject gets a new identity after its
 * token has expired or was revoked, but keeps its name, so its earlier usage still counts. Rows that older
 * versions wrote contain the name too.
 */
export function subjectKeyOf({ identity, team }: Owner): string | undefined {
  return identity === team ? undefined : `${team}\0${nameOfIdentity(identity)}`
}

/**
 * Returns the key under which a node counts a client's use of local resources, such as memory. Normally each
 * secret counts separately. If a login rule limits the client to a share, all secrets of its token count
 * together. Otherwise the client could multiply its share by logging in again.
 */
export function resourceConsumerKeyOf({ share, name, hash }: Token): string {
  return share === undefined ? hash : name
}

// The rules of a request, once for all protocols. A protocol parses, calls the service and formats.
//
// Every request is checked in one order: token (401), grant (403), store (404), fields (400), size (413), conditions (412).
// Each thread has its own service, over the node or over its proxy.

import { Budget } from '../budget/budget.ts'
import type { LoginRule } from '../node/config/config-logins.ts'
import type { NodeApi } from '../node/node-api.ts'
import { type Clock, systemClock } from '../runtime/clock.ts'
import type { Token } from '../store/model/types.ts'
import { Admin } from './admin.ts'
import { Audit } from './audit.ts'
import { Authorizer } from './authorizer.ts'
import { History } from './history.ts'
import { Leases } from './leases.ts'
import type { Limits } from './limits.ts'
import { JwtLogins } from './login/logins.ts'
import { Programs } from './programs/programs.ts'
import type { Interpreter } from './programs/types.ts'
import { Reads } from './reads.ts'
import { Status } from './status.ts'
import { Transactions } from './transactions.ts'
import { createUndo, type Undo } from './undo/undo.ts'
import { Writes } from './writes.ts'

export type ServiceOptions = {
  readonly node: NodeApi
  readonly limits: Limits
  /** Shared with the node's other threads. By default the service has its own. */
  readonly budget?: Budget | undefined
  /** The tokens that the cluster is founded with. They may monitor the node before it has a state. */
  readonly tokens?: readonly Token[] | undefined
  readonly logins?: readonly LoginRule[] | undefined
  /** By default that of this machine. The deadlines of calls are readings of its `monotonic`. */
  readonly clock?: Clock | undefined
}

/** `auth` issues a permit. Everything that touches keys, stores, tokens or members takes one. */
export type Service = {
  readonly limits: Limits
  readonly budget: Budget
  readonly auth: Authorizer
  readonly logins: JwtLogins
  readonly reads: Reads
  readonly history: History
  readonly writes: Writes
  readonly transactions: Transactions
  readonly leases: Leases
  readonly admin: Admin
  readonly audit: Audit
  readonly undo: Undo
  readonly status: Status
  /** Until it is closed, this thread also evaluates the programs of other nodes. */
  readonly programs: (interpreter: Interpreter) => Programs
}

export function createService({
  node,
  limits,
  budget = new Budget(),
  tokens = [],
  logins = [],
  clock = systemClock(),
}: ServiceOptions): Service {
  const auth = new Authorizer(node, { limits, seeds: tokens, clock })
  const reads = new Reads(node, auth, limits, clock)
  const writes = new Writes(node, auth, limits)
  const history = new History(node, auth, limits, clock)
  const audit = new Audit(node, auth, clock)
  const admin = new Admin(node, auth, audit, limits)
  const status = new Status(node)
  return {
    limits,
    budget,
    auth,
    logins: new JwtLogins(node, admin, logins, clock),
    reads,
    writes,
    history,
    transactions: new Transactions(node, auth, limits),
    leases: new Leases(node),
    admin,
    audit,
    status,
    undo: createUndo({ node, auth, reads, writes, history, audit, status, limits }),
    programs: (interpreter) =>
      new Programs({ node, auth, limits, budget, interpreter, clock, random: Math.random }),
  }
}

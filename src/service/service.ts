// The service implements the rules of a request once, for all protocols. A protocol only parses the request,
// calls the service, and formats the result.
//
// Every request is checked in one order: token (401), grant (403), store (404), fields (400), size (413),
// conditions (412). Each thread has its own service, which calls the node directly or through a `RemoteNode`.

import { Budget } from '../budget/budget.ts'
import type { Reservation } from '../budget/reservation.ts'
import type { LoginRule } from '../node/config/config-logins.ts'
import type { NodeApi } from '../node/node-api.ts'
import type { RevertPage, UndoPage } from '../protocol/undo.ts'
import { type Clock, systemClock } from '../runtime/clock.ts'
import type { Token } from '../store/model/tokens.ts'
import { Admin } from './admin.ts'
import { Audit } from './audit.ts'
import { Authorizer } from './authorizer.ts'
import { History } from './history.ts'
import type { InputDialect } from './input/input.ts'
import { Leases } from './leases.ts'
import type { Limits } from './limits.ts'
import { JwtLogins } from './login/logins.ts'
import type { Permit } from './permit.ts'
import { RangeDeleteLimit } from './range-limit.ts'
import { Reads } from './reads.ts'
import { Scripts } from './scripts/scripts.ts'
import type { Interpreter } from './scripts/types.ts'
import { Status } from './status.ts'
import { Transactions } from './transactions.ts'
import { VerdictCache } from './undo/group-verdicts.ts'
import { type RestoreRequest, restoreKeys } from './undo/partial-restore.ts'
import { revertPage } from './undo/revert.ts'
import type { RevertRequest } from './undo/revert-cursor.ts'
import { Writes } from './writes.ts'

export type ServiceOptions = {
  readonly node: NodeApi
  readonly limits: Limits
  /** The memory budget that the node's threads share. By default the service has a budget of its own. */
  readonly budget?: Budget | undefined
  /**
   * The initial tokens from the configuration file. With them, an operator can read the node's metrics even
   * before the node has a state.
   */
  readonly tokens?: readonly Token[] | undefined
  readonly logins?: readonly LoginRule[] | undefined
  /**
   * The service's clock; by default this machine's clock. The deadlines of calls are times on
   * `clock.monotonic()`.
   */
  readonly clock?: Clock | undefined
}

/**
 * The parts of the service. A caller first gets a permit from `auth`, and passes it to every method that
 * touches keys, stores, tokens or members.
 */
export type Service = {
  readonly clock: Clock
  readonly limits: Limits
  readonly budget: Budget
  readonly auth: Authorizer
  readonly logins: JwtLogins
  readonly reads: Reads
  readonly writes: Writes
  readonly transactions: Transactions
  readonly leases: Leases
  readonly history: History
  readonly undo: Undo
  readonly admin: Admin
  readonly audit: Audit
  readonly status: Status
  /**
   * Creates the object that runs scripts. It also registers this thread as an evaluator: while this node is
   * the leader, the thread evaluates the scripts that other nodes send. Closing the object ends that.
   */
  readonly createScripts: (interpreter: Interpreter) => Scripts
}

type Undo = {
  readonly revert: (permit: Permit, request: RevertRequest, reservation: Reservation) => Promise<RevertPage>
  readonly restore: (
    permit: Permit,
    request: RestoreRequest,
    options: { readonly dialect: InputDialect; readonly reservation: Reservation },
  ) => Promise<UndoPage>
}

export function createService(options: ServiceOptions): Service {
  const { node, limits, budget = new Budget(), tokens = [], logins = [], clock = systemClock() } = options
  const auth = new Authorizer(node, { limits, initialTokens: tokens, clock })
  budget.groupTokensBy((tokenHash) => auth.resourceConsumerKeyOf(tokenHash))
  const context = { node, auth, limits, clock }
  const tokenNameOf = (plainName: string) => jwtLogins.tokenNameOf(plainName)
  const audit = new Audit(context, tokenNameOf)
  const admin = new Admin(context, audit)
  const jwtLogins: JwtLogins = new JwtLogins(context, admin, logins)
  const rangeLimit = new RangeDeleteLimit(context, budget)
  const keyServices = {
    reads: new Reads(context),
    writes: new Writes(context, rangeLimit),
    transactions: new Transactions(context, rangeLimit),
    history: new History(context, tokenNameOf),
  }
  const undoContext = { ...context, ...keyServices, audit, verdictCache: new VerdictCache() }
  return {
    clock,
    ...keyServices,
    limits,
    budget,
    auth,
    logins: jwtLogins,
    leases: new Leases(context),
    admin,
    audit,
    status: new Status(node, clock),
    undo: {
      revert: revertPage.bind(undefined, undoContext),
      restore: restoreKeys.bind(undefined, undoContext),
    },
    createScripts: (interpreter) => new Scripts({ ...context, budget, interpreter, random: Math.random }),
  }
}

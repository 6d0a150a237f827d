// The service's calls that undo mistakes: from the history of a store, or from a backup.

import type { Reservation } from '../../budget/reservation.ts'
import type { RevertPage, UndoPage } from '../../protocol/undo.ts'
import type { Audit } from '../audit.ts'
import type { History } from '../history.ts'
import type { Dialect } from '../input/input.ts'
import type { Limits } from '../limits.ts'
import type { Permit } from '../permit.ts'
import type { Status } from '../status.ts'
import { type RestoreRequest, restoreKeys } from './partial-restore.ts'
import { type RevertRequest, revertPage } from './revert.ts'
import { Rewriter, type RewriterDependencies } from './rewriter.ts'

type Dependencies = RewriterDependencies & {
  readonly history: History
  readonly audit: Audit
  readonly status: Status
  readonly limits: Limits
}

export type Undo = {
  revert(permit: Permit, request: RevertRequest, reservation: Reservation): Promise<RevertPage>
  restore(
    permit: Permit,
    request: RestoreRequest,
    options: { readonly dialect: Dialect; readonly reservation: Reservation },
  ): Promise<UndoPage>
}

export function createUndo(given: Dependencies): Undo {
  const dependencies = { ...given, rewriter: new Rewriter(given) }
  return {
    revert: (permit, request, reservation) => revertPage(dependencies, permit, request, reservation),
    restore: (permit, request, options) => restoreKeys(dependencies, permit, request, options),
  }
}

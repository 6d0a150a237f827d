// Rotates a token as command versions before 9 do. An old entry must give the same digest when a start or a
// repair applies it again.

import { maxExpiryTime } from '../../model/bounds.ts'
import type { CommandOf } from '../../model/commands.ts'
import { supports } from '../../model/features.ts'
import { wallExpiryOf } from '../../model/times.ts'
import type { TokenRow } from '../../model/tokens.ts'
import { type AdminCommandState, type AdminDecision, isAdmin } from '../handlers/admin.ts'
import { refuseNewSecret } from '../handlers/token-limits.ts'

/**
 * Rotates a token without the feature `tokenSecrets`: the replaced secret gets a separate row, and earlier
 * replaced secrets stay unchanged.
 */
export function rotateWithSeparateSecretRow(
  existingToken: TokenRow,
  { hash, overlap }: CommandOf<'rotateToken'>,
  state: AdminCommandState,
): AdminDecision {
  const { token, tokens, time, commandVersion } = state
  // A rotation without an overlap keeps no old secret, and so adds no row. From the feature `identities` on,
  // such a rotation skips the limit check. Entries before that feature were checked, and keep their outcome.
  if (overlap > 0 || !supports(commandVersion, 'identities')) {
    const refusal = refuseNewSecret(existingToken, isAdmin(token) ? 'admin' : 'rotation', state)
    if (refusal !== undefined) return { outcome: refusal }
  }
  const overlapEnd =
    overlap === 0 ? undefined : Math.min(time + overlap, existingToken.expires ?? maxExpiryTime)
  const execute = (): void => {
    tokens.remove(existingToken)
    if (overlapEnd !== undefined) tokens.add({ ...existingToken, expires: overlapEnd, replaced: true })
    tokens.add({ ...existingToken, hash })
  }
  return {
    outcome: {
      type: 'tokenRotated',
      ...(overlapEnd === undefined ? {} : { expires: wallExpiryOf(overlapEnd, state.offsets) }),
    },
    execute,
    endedAccess: { tokens: [existingToken] },
  }
}

// Decides whether a key has expired. Only the log time counts, so a key expires at the same entry on every
// member.

import { supports } from './features.ts'
import type { LogTime } from './times.ts'

/**
 * Returns the log time up to which records and tokens count as expired. `version` is the highest version
 * among all applied commands.
 *
 * Before the feature `exactExpiry`, a record stays visible after its expiry time until an `expire` command
 * removes it. The result is then 0, so that nothing counts as expired (`safety.md`, rule 23).
 */
export function expiryCutoff({
  version,
  logTime,
}: {
  readonly version: number
  readonly logTime: LogTime
}): LogTime {
  return supports(version, 'exactExpiry') ? logTime : 0
}

/**
 * Whether a record or a token has expired. Its row may still exist. `cutoff` is the result of `expiryCutoff`.
 */
export function isExpired({ expires }: { readonly expires?: LogTime | undefined }, cutoff: LogTime): boolean {
  return expires !== undefined && expires <= cutoff
}

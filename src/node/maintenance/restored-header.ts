// The header of a backup as it enters the log: checked, and with the revision at which the restored cluster begins.
//
// Both happen before the log and not when it is applied. So members of earlier versions reach the same state, and old logs keep their
// meaning.

import { damagedBackup, decodeRows } from '../../protocol/backup.ts'
import { isValidPrincipal } from '../../store/apply/admin.ts'
import { lastExpiry, maxTtlMs } from '../../store/model/bounds.ts'
import { isBackupPrincipal } from '../../store/model/grants.ts'
import { isTitle } from '../../store/model/names.ts'
import { revisionAfterLoss } from '../../store/model/revisions.ts'
import { invalidSetting } from '../../store/model/settings.ts'
import {
  BackupDigest,
  type BackupHeader,
  decodeHeader,
  encodeHeader,
} from '../../store/snapshots/backup-format.ts'

export class RestoredHeader {
  readonly bytes: Uint8Array
  readonly hasBackupTokens: boolean
  readonly #original: Uint8Array
  readonly #backupRevision: number

  /** `time` is the cluster's time in milliseconds since the epoch. Throws `invalid-request` if no cluster can have written the header. */
  constructor(original: Uint8Array, time: number) {
    const header = decodeHeader(original)
    checkLimits(header)
    this.hasBackupTokens = header.tokens.some(({ principal }) => isBackupPrincipal(principal))
    this.#original = original
    this.#backupRevision = header.revision
    this.bytes = encodeHeader({ ...header, revision: revisionAfterLoss({ known: header.revision, time }) })
  }

  /** Throws `invalid-request` for a row that is newer than the backup. The members cannot see that, because they get the raised revision. */
  checkRows(chunk: Uint8Array): void {
    for (const { row } of decodeRows(chunk)) {
      if (row.revision > this.#backupRevision) throw damagedBackup('a row is newer than its header')
    }
  }

  /** The digest that the members compute if the backup has this digest. */
  digestFor(backupDigest: string): string {
    const digest = new BackupDigest(backupDigest)
    digest.replaceHeader({ before: this.#original, after: this.bytes })
    return digest.hex
  }
}

/** Holds stores and tokens to the limits of the commands that create them. */
function checkLimits({ stores, tokens }: BackupHeader): void {
  for (const [at, { ttl = 1, maxValueBytes = 1, ...extended }] of stores.entries()) {
    if (ttl < 1 || ttl > maxTtlMs || maxValueBytes < 1) {
      throw damagedBackup(`store ${at} in its header has an invalid ttl or maxValueBytes`)
    }
    const invalid = invalidSetting(extended)
    if (invalid !== undefined) throw damagedBackup(`store ${at} in its header has an invalid ${invalid}`)
  }
  for (const [at, { principal, expires = 0, mintedBy }] of tokens.entries()) {
    if (
      !isValidPrincipal(principal) ||
      expires > lastExpiry ||
      (mintedBy !== undefined && !isTitle(mintedBy))
    ) {
      throw damagedBackup(`token ${at} in its header has an invalid principal, expiry or creator`)
    }
  }
}

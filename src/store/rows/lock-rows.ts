// Recognizes the records of the SDK's locks. A range delete spares them, because a second client could
// otherwise acquire a lock whose holder still works (`safety.md`, rule 22).

import { asBuffer } from '../../runtime/bytes.ts'
import { supports } from '../model/features.ts'
import { lockKeyMarker } from '../model/names.ts'
import { keySizeOfRecord } from './row-keys.ts'

/** Whether the record with this row name is part of a lock: it expires, and its key has the marker. */
export function isLockRecord(name: string, { expires }: { readonly expires?: number | undefined }): boolean {
  return expires !== undefined && name.includes(lockKeyMarker, name.length - keySizeOfRecord(name))
}

/** Whether a delete of this prefix spares locks. A prefix that lies inside a lock breaks it on purpose. */
export function sparesLocks({ prefix }: { readonly prefix: Uint8Array }, commandVersion: number): boolean {
  return supports(commandVersion, 'sparedLocks') && !asBuffer(prefix).includes(lockKeyMarker)
}

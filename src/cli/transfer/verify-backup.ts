// Reads a whole backup, and verifies it against the digest that it contains.

import { corruptBackupError, decodeRows } from '../../protocol/backup.ts'
import {
  BackupDigest,
  type BackupHeader,
  decodeBackup,
  decodeHeader,
  locationOfRow,
} from '../../store/snapshots/backup-format.ts'
import { bytesText, keysText, type ProgressBar } from '../progress-bar.ts'

type BackupContent = { readonly header: BackupHeader; readonly keys: number; readonly digest: string }

/**
 * Verifies a backup while it shows progress. Rejects with `invalid-request` if the backup is incomplete or
 * corrupt.
 */
export async function verifyBackup(
  chunks: AsyncIterable<Uint8Array>,
  { verb, progress }: { readonly verb: string; readonly progress: ProgressBar },
): Promise<BackupContent> {
  let header: BackupHeader | undefined
  let digest = new BackupDigest(undefined)
  let keyCount = 0
  let verifiedBytes = 0
  for await (const frame of decodeBackup(chunks)) {
    if (frame.type === 'header') {
      header = decodeHeader(frame.bytes)
      digest = BackupDigest.begin(frame.bytes)
    } else if (frame.type === 'rows') {
      for (const { row, bytes: rowBytes } of decodeRows(frame.bytes)) {
        digest.add(locationOfRow(row), rowBytes)
        keyCount += 1
      }
      verifiedBytes += frame.bytes.length
      const totalKeys = header === undefined ? 0 : keyCountOf(header)
      progress.show(
        `${verb} ${keysText(keyCount)}, ${bytesText(verifiedBytes)}`,
        totalKeys === 0 ? undefined : keyCount / totalKeys,
      )
    } else if (frame.rows !== keyCount || frame.digest !== digest.hex) {
      throw corruptBackupError(
        `it has ${keyCount} rows with the digest ${digest.hex}, but declares ${frame.rows} and ${frame.digest}`,
      )
    }
  }
  if (header === undefined) throw corruptBackupError('it has no header')
  progress.finish()
  return { header, keys: keyCount, digest: digest.hex }
}

export function keyCountOf({ stores }: BackupHeader): number {
  return stores.reduce((sum, store) => sum + store.keys, 0)
}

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
  let keys = 0
  let bytes = 0
  for await (const part of decodeBackup(chunks)) {
    if (part.type === 'header') {
      header = decodeHeader(part.bytes)
      digest = BackupDigest.begin(part.bytes)
    } else if (part.type === 'rows') {
      for (const { row, bytes: rowBytes } of decodeRows(part.bytes)) {
        digest.add(locationOfRow(row), rowBytes)
        keys += 1
      }
      bytes += part.bytes.length
      const totalKeys = header === undefined ? 0 : keyCountOf(header)
      progress.show(
        `${verb} ${keysText(keys)}, ${bytesText(bytes)}`,
        totalKeys === 0 ? undefined : keys / totalKeys,
      )
    } else if (part.rows !== keys || part.digest !== digest.hex) {
      throw corruptBackupError(
        `it has ${keys} rows with the digest ${digest.hex}, but declares ${part.rows} and ${part.digest}`,
      )
    }
  }
  if (header === undefined) throw corruptBackupError('it has no header')
  return { header, keys, digest: digest.hex }
}

export function keyCountOf({ stores }: BackupHeader): number {
  return stores.reduce((sum, store) => sum + store.keys, 0)
}

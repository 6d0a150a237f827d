// Describes the data that `trivet recover --salvage` could not read.

import { isUtf8 } from 'node:buffer'
import type { Salvage } from '../../node/storage/salvage.ts'
import { isRecord, keyOfRecord, keySizeOfRecord, recordKey } from '../../store/rows/row-keys.ts'
import { salvagedStoreName } from '../../store/snapshots/consistent-rows.ts'
import type { SalvageLoss } from '../../store/snapshots/salvage.ts'

/** Returns one line for each unreadable row or file, followed by the consequences for the recovery. */
export function describeSalvage({
  name,
  keys,
  isComplete,
  losses,
  storeNameByNumber,
}: Salvage): readonly string[] {
  if (isComplete) return [`All ${keys} keys of ${name} can be read, and they match its digest.`]
  const areAllLostKeysKnown =
    losses.length > 0 && losses.every((loss) => loss.type === 'row' && isRecord(loss.key))
  return [
    `${keys} keys of ${name} can be read. They do not match its digest.`,
    ...losses.map((loss) => `  unreadable  ${describeLoss(loss, storeNameByNumber)}`),
    ...(areAllLostKeysKnown
      ? []
      : [
          'Rows that cannot be named may be missing, old, or back after their deletion. Check the stores and tokens after the recovery.',
          'If no admin token works then, get the keys out with trivet backup --data, and restore them into a new cluster.',
        ]),
    'The rest of the log is applied as if the unreadable keys did not exist.',
  ]
}

function describeLoss(loss: SalvageLoss, storeNameByNumber: Salvage['storeNameByNumber']): string {
  if (loss.type === 'row') return describeRow(loss.key, storeNameByNumber)
  const { file, why, from, to } = loss
  const describeBound = (name: string | undefined, fallbackText: string) =>
    name ? describeRow(Buffer.from(name, 'latin1'), storeNameByNumber) : fallbackText
  return `${file} (${why}): its rows from ${describeBound(from, 'the first')} to ${describeBound(to, 'the last')}`
}

function describeRow(rowKey: Buffer, storeNameByNumber: Salvage['storeNameByNumber']): string {
  if (!isRecord(rowKey) || keySizeOfRecord(rowKey) < 0) {
    const beforeOrAfter = rowKey.compare(recordKey(0, Buffer.alloc(0))) < 0 ? 'before' : 'after'
    return `internal row 0x${rowKey.toString('hex')} (${beforeOrAfter} all keys)`
  }
  const storeNumber = rowKey.readUInt32BE(1)
  const key = Buffer.from(keyOfRecord(rowKey))
  const text = isUtf8(key) ? JSON.stringify(key.toString()) : `0x${key.toString('hex')}`
  return `key ${text} of store ${storeNameByNumber.get(storeNumber) ?? salvagedStoreName(storeNumber)}`
}

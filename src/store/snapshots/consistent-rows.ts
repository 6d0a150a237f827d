// Makes the salvaged rows of a state consistent with each other after some rows were lost.

import { decodeLease, decodeLeasedKey, encodeLeasedKey, type LeasedKeyRow } from '../rows/lease-rows.ts'
import { readRecord, rowName } from '../rows/record.ts'
import { keyOfRecord, tableOf } from '../rows/row-keys.ts'
import { decodeStore, encodeExpiry, encodeStore, type SealedRow, type StoreRow } from '../rows/rows.ts'
import { originRows, outcomeRows } from '../tables/node-deduplication.ts'

/** The name given to a store whose records survive but whose definition is lost. */
export function salvagedStoreName(number: number): string {
  return `salvaged-${number}`
}

/**
 * Takes verified rows in key order, and yields a consistent set of rows in any order. It rebuilds the stores'
 * counts and the expiry index from the records. It drops rows that depend on a lost row.
 */
export async function* consistentRows(rows: AsyncIterable<SealedRow>): AsyncGenerator<SealedRow, void> {
  const storeByNumber = new Map<number, StoreRow>()
  const incarnationByPeer = new Map<string, number>()
  const restoreRows: SealedRow[] = []
  const leaseIds = new Set<string>()
  const attachmentsByRowName = new Map<string, LeasedKeyRow>()
  for await (const row of rows) {
    switch (tableOf(row.key)) {
      case 'stores': {
        const store = decodeStore(row.key, row.value)
        storeByNumber.set(store.number, { ...store, keys: 0, bytes: 0 })
        break
      }
      case 'origins': {
        const { peer, incarnation } = originRows.decode(row.key, row.value)
        incarnationByPeer.set(peer, incarnation)
        yield row
        break
      }
      case 'outcomes': {
        const { peer, incarnation } = outcomeRows.readKey(row.key)
        if (incarnationByPeer.get(peer) === incarnation) yield row
        break
      }
      case 'restore':
        restoreRows.push(row)
        break
      case 'expiries':
        break
      case 'leases':
        leaseIds.add(decodeLease(row.key, row.value).id)
        yield row
        break
      case 'leasedKeys': {
        const leaseAttachment = decodeLeasedKey(row.key, row.value)
        attachmentsByRowName.set(leaseAttachment.name, leaseAttachment)
        break
      }
      // Drop all rows of the stores' histories. One of them may be among the lost rows, and an incomplete
      // history would give wrong answers about the past.
      case 'historyChanges':
      case 'historyValues':
      case 'historyTimeline':
      case 'historyHeaders':
        break
      case 'records': {
        const record = readRecord(row.value)
        if (record.leased) {
          // Drop a key whose lease is lost, because the key would never expire.
          const leaseAttachment = attachmentsByRowName.get(rowName(row.key))
          if (leaseAttachment?.revision !== record.revision || !leaseIds.has(leaseAttachment.lease)) break
          yield encodeLeasedKey(leaseAttachment)
        }
        yield* countRecord(row, storeByNumber)
        break
      }
      default:
        yield row
    }
  }
  // An unfinished restore of a backup has two rows: its progress and its header. It can continue only if both
  // have survived. Otherwise its rows are left out, and the hidden stores that it was filling are dropped.
  const isRestoring = restoreRows.length === 2
  if (isRestoring) yield* restoreRows
  for (const store of storeByNumber.values()) {
    yield encodeStore(store.hidden && !isRestoring ? { ...store, hidden: undefined, dropped: true } : store)
  }
}

/** Adds a record to its store's counts. Yields the record, and its row in the expiry index. */
function* countRecord(row: SealedRow, storeByNumber: Map<number, StoreRow>): Generator<SealedRow, void> {
  const storeNumber = row.key.readUInt32BE(1)
  const key = keyOfRecord(row.key)
  const { value, expires, revision } = readRecord(row.value)
  const store = storeByNumber.get(storeNumber) ?? {
    number: storeNumber,
    definition: { name: salvagedStoreName(storeNumber) },
    keys: 0,
    bytes: 0,
  }
  storeByNumber.set(storeNumber, {
    ...store,
    keys: store.keys + 1,
    bytes: store.bytes + key.length + value.length,
  })
  yield row
  if (expires !== undefined) yield encodeExpiry(row.key, expires, revision)
}

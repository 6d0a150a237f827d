// Compares the rows of several nodes' LevelDB databases, except for the rows that are local to each node.

import { StateDiskError } from '../../../../src/store/engine/failure.ts'
import type { StateLevel } from '../../../../src/store/engine/level.ts'
import { replicatedRange } from '../../../../src/store/rows/row-keys.ts'
import type { StateMachine } from '../../../../src/store/state-machine.ts'

type Named = { readonly id: string; readonly level: StateLevel }

/** Describes the first row in which two databases differ. Returns undefined if all are equal. */
export async function differences(levels: readonly Named[]): Promise<string | undefined> {
  const [first, ...others] = await Promise.all(
    levels.map(async ({ id, level }) => ({ id, rows: await replicatedRows(level) })),
  )
  for (const other of others) {
    for (const key of new Set([...(first?.rows.keys() ?? []), ...other.rows.keys()])) {
      const one = first?.rows.get(key)
      const two = other.rows.get(key)
      if (one === two) continue
      return `row ${key} is ${one ?? 'absent'} at ${first?.id}, ${two ?? 'absent'} at ${other.id}`
    }
  }
  return undefined
}

async function replicatedRows(level: StateLevel): Promise<Map<string, string>> {
  const rows = await level.lock.read(() => level.iterator(replicatedRange).all())
  return new Map(rows.map(([key, value]) => [hex(key), hex(value)]))
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex')
}

/**
 * Writes the states' rows to LevelDB. Returns false after a disk error, which a write that hung during the healing
 * can still meet. That node then reopens its state.
 */
export async function flushStates(machines: readonly StateMachine[]): Promise<boolean> {
  try {
    for (const machine of machines) await machine.flush()
    return true
  } catch (error) {
    if (error instanceof StateDiskError) return false
    throw error
  }
}

// Tests that every container of a value can hold the largest value, even if all its other parts have their
// largest size. So nobody can raise one limit alone.

import { describe, expect, it } from 'vitest'
import { Budget } from '../../../src/budget/budget.ts'
import { laneBounds } from '../../../src/node/wire/lanes.ts'
import { encodePeerMessage } from '../../../src/node/wire/wire.ts'
import { maxFrameBytes } from '../../../src/protocol/backup.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import { encodeEntryData } from '../../../src/store/commands/entry-data.ts'
import {
  maxBatchedBytes,
  maxBodyBytes,
  maxCommandBytes,
  maxExportLineBytes,
  maxKeyBytes,
  maxRowBytes,
  maxValueBytes,
} from '../../../src/store/model/bounds.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { encodeRecord } from '../../../src/store/rows/record.ts'
import { encodeBackup } from '../../../src/store/snapshots/backup-format.ts'

/** A value so large that every length field before it takes as many bytes as for the largest value. */
const sample = Buffer.alloc(70_000, 255)
/** How many bytes the largest value has beyond `sample`. */
const extraValueBytes = maxValueBytes - sample.length

const key = Buffer.alloc(maxKeyBytes, 255)
const contentType = 'x'.repeat(255)
const token = 'f'.repeat(64)
const largest: Command = {
  type: 'set',
  token,
  store: 's'.repeat(63),
  key,
  value: sample,
  contentType,
  ttl: 3650 * 86_400_000,
  conditions: [{ type: 'revision', revisions: Array.from({ length: 10_000 }, (_, n) => 2 ** 52 + n) }],
  requestId: { type: 'key', key: 'k'.repeat(128), digest: Buffer.alloc(32, 1) },
}
const smallCommand: Command = { type: 'deleteRange', token, store: 'default', prefix: Buffer.alloc(1000, 1) }

describe('the largest value that can be configured', () => {
  it('fits the largest value into a request body, and two such bodies into the memory budget', () => {
    expect(maxBodyBytes).toBeGreaterThanOrEqual(maxValueBytes)
    expect(new Budget().bodies.queueLevel.bound).toBeGreaterThanOrEqual(2 * maxBodyBytes)
  })

  it('the largest value fits into one Raft append message together with a full batch of small commands', () => {
    const bytes = encodeCommand(largest)
    expect(bytes.length + extraValueBytes).toBeLessThanOrEqual(maxCommandBytes)
    const smallBytes = encodeCommand(smallCommand)
    const commands = Array.from({ length: Math.floor(maxBatchedBytes / smallBytes.length) }, (_, number) => ({
      number,
      bytes: smallBytes,
    }))
    const data = encodeEntryData({
      time: Date.now(),
      batches: [
        { peer: 'p'.repeat(52), incarnation: 1, acked: 0, commands },
        { peer: 'q'.repeat(52), incarnation: 1, acked: 0, commands: [{ number: 1, bytes }] },
      ],
    })
    const message = encodePeerMessage(
      {
        type: 'raft',
        message: {
          type: 'append',
          from: 'p'.repeat(52),
          to: 'q'.repeat(52),
          term: 2,
          isLogNamed: true,
          prevIndex: 1,
          prevTerm: 1,
          commitIndex: 1,
          entries: [{ type: 'commands', index: 2, term: 2, data }],
        },
      },
      { from: 'p'.repeat(52), to: 'q'.repeat(52) },
    )
    const max = message.length + maxCommandBytes - bytes.length
    expect(max).toBeLessThanOrEqual(laneBounds.bulk.messageBytes)
  })

  it('fits the largest value into a LevelDB row, a backup row and an export line', async () => {
    const record = { revision: 2 ** 47, createdRevision: 1, expires: 2 ** 47, contentType, value: sample }
    expect(encodeRecord(key, record).length + extraValueBytes).toBeLessThanOrEqual(maxRowBytes)
    const header = { cluster: 'c', clusterId: 'c', revision: 1, time: asWallTime(1), stores: [], tokens: [] }
    let frame = 0
    for await (const bytes of encodeBackup(header, rowsOf({ ...record, store: 0, key }))) {
      frame = Math.max(frame, bytes.length)
    }
    expect(frame).toBeGreaterThan(sample.length)
    expect(frame + extraValueBytes).toBeLessThanOrEqual(maxRowBytes)
    expect(maxFrameBytes).toBe(maxRowBytes)
    const line = JSON.stringify({ key: '\u0001'.repeat(maxKeyBytes), contentType, value: '' })
    expect(line.length + Math.ceil((maxValueBytes * 4) / 3)).toBeLessThan(maxExportLineBytes)
  })
})

async function* rowsOf<T>(row: T): AsyncGenerator<T[]> {
  yield [row]
}

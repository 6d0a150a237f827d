// Tests snapshots that are sent in chunks: what the sender guarantees, what the receiver checks, and how both
// handle faults.

import { setImmediate as turn } from 'node:timers/promises'
import { crc32 } from 'node:zlib'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { openLevel } from '../../../src/store/apply/open.ts'
import { StateDiskError } from '../../../src/store/engine/failure.ts'
import type { StateLevel } from '../../../src/store/engine/level.ts'
import { maxRowBytes } from '../../../src/store/model/bounds.ts'
import { StateCorruptError } from '../../../src/store/rows/record.ts'
import { recordKey } from '../../../src/store/rows/row-keys.ts'
import {
  type Chunk,
  ChunkRefusedError,
  decodeChunk,
  encodeChunk,
  encodeCursor,
} from '../../../src/store/snapshots/chunk.ts'
import { StateLoader } from '../../../src/store/snapshots/loader.ts'
import type { StateSnapshot } from '../../../src/store/snapshots/snapshot.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'
import type { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import {
  backends,
  batch,
  bootstrapRecord,
  bytes,
  dump,
  entry,
  iterators,
  log,
  memory,
  rows,
  set,
  TestStates,
  transfer,
} from '../../support/state-fixtures.ts'

let testStates: TestStates

beforeEach(() => {
  testStates = new TestStates()
})

afterEach(async () => {
  await testStates[Symbol.asyncDispose]()
})

const maxBytes = 1200

type Sender = {
  readonly level: MemoryState
  readonly state: StateMachine
  readonly snapshot: StateSnapshot
  readonly chunks: readonly Chunk[]
}

/** A state after 20 entries, and its snapshot in many chunks. */
async function sender(): Promise<Sender> {
  const level = await memory()
  const { state } = await testStates.open(level, { flushEveryMs: 0 })
  const large = Array.from({ length: 9 }, (_, n) => [n + 1, set(`large-${n}`, 'x'.repeat(800))] as const)
  await state.apply([...log(19), entry(20, [batch(large, { peer: 'peer-2' })])])
  const snapshot = await state.copies.snapshot()
  return { level, state, snapshot, chunks: await chunksOf(snapshot) }
}

async function chunksOf(snapshot: StateSnapshot, atMost = maxBytes): Promise<readonly Chunk[]> {
  const chunks: Chunk[] = []
  let after: Uint8Array | undefined
  do {
    const chunk = await snapshot.chunk(after, atMost)
    chunks.push(chunk)
    after = chunk.next
  } while (after !== undefined)
  return chunks
}

function load(level: StateLevel, expected: StateSnapshot): Promise<StateLoader> {
  return StateLoader.open({ level, expected })
}

/** Adds the chunks, and waits until they are durable. */
async function addAll(loader: StateLoader, chunks: readonly Chunk[]): Promise<void> {
  for (const chunk of chunks) await loader.add(chunk)
  await loader.flush()
}

describe.each(backends)('a snapshot on $name', ({ make }) => {
  it("keeps a snapshot's index, digest and rows unchanged while the state advances", async () => {
    const level = await (await make(testStates)).open()
    const { state } = await testStates.open(level)
    await state.apply(log(20))
    const snapshot = await state.copies.snapshot()
    const before = await dump(level)
    expect(snapshot).toMatchObject({
      index: 20,
      term: 1,
      revision: 60,
      configuration: bootstrapRecord.configuration,
      digest: state.digest.digest,
    })
    await state.apply(log(40).slice(20))
    await state.flush()
    expect(await dump(level)).not.toEqual(before)
    const target = await (await make(testStates)).open()
    const loader = await load(target, snapshot)
    await transfer(snapshot, loader, maxBytes)
    expect(await loader.finish()).toMatchObject({ index: 20, digest: snapshot.digest })
    expect(await dump(target)).toEqual(before)
    expect(await snapshot.verify()).toMatchObject({ index: 20, digest: snapshot.digest })
    await snapshot.close()
    await expect(snapshot.chunk(undefined, maxBytes)).rejects.toThrow()
    expect(testStates.failures).toEqual([])
  })

  it('transfers values of 8 MiB in chunks of at most the requested size', async () => {
    const large = { ...bootstrapRecord, valueBytes: 8 << 20 }
    const value = Buffer.alloc(8 << 20)
    for (let at = 0; at < value.length; at += 4) value.writeUInt32BE((at * 2_654_435_761) >>> 0, at)
    const { open } = await make(testStates)
    const machine = await testStates.open(await open(), { bootstrapRecord: large })
    await machine.run(set('a', '1'), set('b', value), set('c', value.subarray(1)), set('d', '2'))
    const snapshot = await machine.state.copies.snapshot()
    const level = await (await make(testStates)).open()
    const loader = await load(level, snapshot)
    expect(await transfer(snapshot, loader, 256 * 1024)).toBe(256 * 1024)
    await loader.finish()
    const { state } = await testStates.open(level, { bootstrapRecord: large })
    expect(Buffer.compare((await state.reads.get('default', bytes('b')))?.value ?? bytes(''), value)).toBe(0)
    expect(state.digest.digest).toBe(snapshot.digest)
  })

  it('transfers the snapshot of a newly bootstrapped state', async () => {
    const { state } = await testStates.open(await (await make(testStates)).open())
    const snapshot = await state.copies.snapshot()
    const level = await (await make(testStates)).open()
    const loader = await load(level, snapshot)
    await transfer(snapshot, loader, maxBytes)
    await loader.finish()
    const { state: found } = await testStates.open(level)
    expect(found.lastApplied).toBe(0)
    expect(found.digest).toEqual(state.digest)
  })
})

describe('a chunk of a snapshot', () => {
  it('returns the same chunk for the same cursor, whatever was requested in between', async () => {
    const { snapshot, chunks } = await sender()
    expect(chunks.length).toBeGreaterThan(5)
    for (const chunk of chunks.toReversed()) {
      const { after } = decodeChunk(chunk)
      const again = await snapshot.chunk(after, maxBytes)
      expect(Buffer.compare(again.bytes, chunk.bytes)).toBe(0)
    }
  })

  it('refuses a chunk request with an invalid cursor, without failing the state machine', async () => {
    const { snapshot, state } = await sender()
    await expect(snapshot.chunk(bytes(''), maxBytes)).rejects.toThrow(ChunkRefusedError)
    await expect(snapshot.chunk(Buffer.from([0, 0, 0, 9, 0x10, 1]), maxBytes)).rejects.toThrow(
      ChunkRefusedError,
    )
    expect(state.failure).toBeUndefined()
  })

  it('rejects a snapshot chunk with any flipped bit, and writes none of it', async () => {
    const { snapshot, chunks } = await sender()
    const level = await memory()
    const loader = await load(level, snapshot)
    const [chunk] = chunks
    if (chunk === undefined) throw new Error('There is a first chunk')
    for (let bit = 0; bit < chunk.bytes.length * 8; bit += 7) {
      const changed = Buffer.from(chunk.bytes)
      changed[bit >> 3] = (changed[bit >> 3] ?? 0) ^ (1 << (bit & 7))
      await expect(loader.add({ ...chunk, bytes: changed })).rejects.toThrow(ChunkRefusedError)
    }
    expect(level.writtenBatchCount).toBe(0)
    await addAll(loader, chunks)
    await loader.finish()
  })

  it('rejects a chunk that is out of order, duplicated or from another snapshot', async () => {
    const { snapshot, chunks, state } = await sender()
    await state.apply(log(21).slice(20))
    const others = await chunksOf(await state.copies.snapshot())
    const loader = await load(await memory(), snapshot)
    for (const [at, chunk] of chunks.entries()) {
      for (const [other, wrong] of chunks.entries()) {
        if (other !== at) await expect(loader.add(wrong)).rejects.toThrow('out of order')
      }
      await expect(loader.add(others[at] ?? chunk)).rejects.toThrow(
        'at index 21 arrived, but index 20 is being loaded',
      )
      await loader.add(chunk)
    }
    await expect(loader.add(chunks[0] as Chunk)).rejects.toThrow('already complete')
    await loader.finish()
  })

  it('rejects a snapshot chunk whose rows or fragments are inconsistent', async () => {
    const { snapshot, chunks } = await sender()
    const loader = await load(await memory(), snapshot)
    const content = decodeChunk(chunks[0] as Chunk)
    const [first, second, ...rest] = content.fragments
    if (first === undefined || second === undefined) throw new Error('The first chunk has two rows')
    const corruptBytes = Buffer.from(second.bytes)
    corruptBytes[7] = (corruptBytes[7] ?? 0) ^ 1
    for (const [fragments, why] of [
      [[second, first, ...rest], 'out of order'],
      [[first, first, second, ...rest], 'out of order'],
      [[first, second], 'does not end at'],
      [[first, { ...second, offset: 3 }, ...rest], 'does not fit'],
      [[first, { ...second, valueSize: second.valueSize - 1 }, ...rest], 'does not fit'],
      [[first, { ...second, valueSize: 2 ** 32 - 1 }, ...rest], 'does not fit'],
      [[first, { ...second, bytes: Buffer.alloc(0) }, ...rest], 'does not fit'],
      [[first, { ...second, bytes: corruptBytes }, ...rest], 'is corrupt'],
    ] as const) {
      await expect(loader.add(encodeChunk({ ...content, fragments })), why).rejects.toThrow(why)
    }
    const cut = encodeChunk(content).bytes.subarray(0, -1)
    await expect(loader.add(encodeChunkBytes(cut))).rejects.toThrow('is truncated')
    await loader.add(chunks[0] as Chunk)
  })
})

/** Returns a chunk with these bytes and a matching checksum. */
function encodeChunkBytes(content: Uint8Array): Chunk {
  return { bytes: content, crc: crc32(content) }
}

/** Resolves after `count` turns of the event loop. */
async function turns(count: number): Promise<'not yet'> {
  for (let n = 0; n < count; n++) await turn()
  return 'not yet'
}

describe('the receiver of a snapshot', () => {
  it('resumes loading a snapshot after a power loss at any chunk', async () => {
    const { snapshot, chunks, level: origin } = await sender()
    const expected = await dump(origin)
    for (let stop = 0; stop <= chunks.length; stop++) {
      const level = await memory()
      const loader = await load(level, snapshot)
      await addAll(loader, chunks.slice(0, stop))
      const survivor = await level.afterPowerLoss(stop)
      const second = await load(survivor, snapshot)
      expect(second.isComplete).toBe(stop === chunks.length)
      expect(second.resumeCursor).toEqual(loader.resumeCursor)
      await transfer(snapshot, second, maxBytes)
      await second.finish()
      expect(await dump(survivor)).toEqual(expected)
    }
  })

  it('refuses a snapshot chunk that announces a row above the maximum row size, and accepts exactly that size', async () => {
    const { snapshot } = await sender()
    const { index } = snapshot
    const key = recordKey(1, bytes('a'))
    const first = (size: number) =>
      encodeChunk({
        snapshotIndex: index,
        after: undefined,
        next: encodeCursor({ key, sentBytes: 1 }),
        fragments: [{ key, valueSize: size, offset: 0, bytes: bytes('a') }],
      })
    const loader = await StateLoader.open({ level: await memory(), expected: snapshot })
    await expect(loader.add(first(maxRowBytes + 1))).rejects.toThrow(ChunkRefusedError)
    await loader.add(first(maxRowBytes))
  })

  it('receives the next snapshot chunk during a write, but keeps at most one write in progress (rule 25)', async () => {
    const { snapshot, chunks, level: origin } = await sender()
    const level = await memory()
    const loader = await load(level, snapshot)
    const [first, second] = chunks as [Chunk, Chunk]
    let release = level.hang()
    await loader.add(first)
    expect(loader.resumeCursor).toEqual(decodeChunk(first).next)
    const adding = loader.add(second).then(() => 'taken')
    expect(await Promise.race([adding, turns(20)])).toBe('not yet')
    expect(level.writtenBatchCount).toBe(1)
    release()
    expect(await adding).toBe('taken')
    release = level.hang()
    // After a power loss the batch in progress may or may not exist. All earlier batches must exist.
    const cursors = new Set<string>()
    for (let seed = 1; seed <= 12; seed++) {
      const survivor = await level.afterPowerLoss(seed)
      const resumed = await load(survivor, snapshot)
      cursors.add(`${resumed.resumeCursor}`)
      await transfer(snapshot, resumed, maxBytes)
      await resumed.finish()
      expect(await dump(survivor)).toEqual(await dump(origin))
    }
    expect([...cursors]).not.toContain('undefined')
    release()
  })

  it('fails to finish loading a snapshot if the write of its last chunk fails', async () => {
    const { snapshot, chunks } = await sender()
    const level = await memory()
    const loader = await load(level, snapshot)
    await addAll(loader, chunks.slice(0, -1))
    level.failWrite(1, 'EIO')
    await loader.add(chunks.at(-1) as Chunk)
    await expect(loader.finish()).rejects.toThrow(StateDiskError)
  })

  it('resumes loading a snapshot at the start of a partly received row', async () => {
    const machine = await testStates.open(await memory())
    await machine.run(set('a', '1'), set('b', 'x'.repeat(1000)), set('c', 'y'.repeat(1000)))
    const snapshot = await machine.state.copies.snapshot()
    const level = await memory()
    const loader = await load(level, snapshot)
    let large = 0
    while (!loader.isComplete) {
      const second = await load(await level.restart(), snapshot)
      if (
        second.resumeCursor !== undefined &&
        Buffer.compare(second.resumeCursor, loader.resumeCursor ?? bytes('')) !== 0
      )
        large += 1
      await transfer(snapshot, second, 500)
      await second.finish()
      await addAll(loader, [await snapshot.chunk(loader.resumeCursor, 500)])
    }
    expect(large).toBeGreaterThan(1)
  })

  it('after a power loss on a disk that ignores syncs, resuming a snapshot gives the correct rows or reports corruption', async () => {
    const { snapshot, chunks, level: origin } = await sender()
    const expected = await dump(origin)
    const seen = { corrupt: 0, loaded: 0 }
    for (let seed = 1; seed <= 40; seed++) {
      const level = await memory({ syncs: false })
      const loader = await load(level, snapshot)
      await addAll(loader, chunks.slice(0, 4))
      const survivor = await level.afterPowerLoss(seed)
      try {
        const second = await load(survivor, snapshot)
        await transfer(snapshot, second, maxBytes)
        await second.finish()
        expect(await dump(survivor), `seed ${seed}`).toEqual(expected)
        seen.loaded += 1
      } catch (error) {
        expect(error, `seed ${seed}`).toBeInstanceOf(StateCorruptError)
        seen.corrupt += 1
      }
    }
    expect(seen.corrupt).toBeGreaterThan(0)
    expect(seen.loaded).toBeGreaterThan(0)
  })

  it('refuses to resume loading a snapshot if an earlier batch is missing', async () => {
    const { snapshot, chunks } = await sender()
    const level = await memory()
    const loader = await load(level, snapshot)
    await addAll(loader, chunks)
    for (let lost = 0; lost < chunks.length - 1; lost++) {
      const survivor = await level.restartWithBatches((index) => index !== lost)
      await expect(load(survivor, snapshot)).rejects.toThrow(`batch ${lost + 1} is missing`)
    }
    const shorter = await load(
      await level.restartWithBatches((index) => index !== chunks.length - 1),
      snapshot,
    )
    expect(shorter.isComplete).toBe(false)
    await transfer(snapshot, shorter, maxBytes)
    await shorter.finish()
  })

  it('resumes loading a snapshot after a disk error once LevelDB is reopened', async () => {
    const { snapshot, chunks, level: origin } = await sender()
    const seen = new Set<string>()
    for (let seed = 1; seed <= 12; seed++) {
      const level = await memory()
      const loader = await load(level, snapshot)
      await addAll(loader, chunks.slice(0, 1))
      level.failWrite(1, 'ENOSPC')
      await loader.add(chunks[1] as Chunk)
      await expect(loader.flush()).rejects.toThrow(StateDiskError)
      // A handle that has failed must not write any more.
      const { writtenBatchCount: writes } = level
      await expect(loader.add(chunks[2] as Chunk)).rejects.toThrow(StateDiskError)
      expect(level.writtenBatchCount).toBe(writes)
      const survivor = await level.restartAfterFailedWrite(seed)
      const second = await load(survivor, snapshot)
      // The failed batch may have reached the disk.
      seen.add(`${second.resumeCursor}`)
      await transfer(snapshot, second, maxBytes)
      await second.finish()
      expect(await dump(survivor)).toEqual(await dump(origin))
    }
    expect(seen.size).toBe(2)
  })

  it('refuses to load a snapshot into a database with a state, other rows, or part of another snapshot', async () => {
    const { snapshot, chunks, state, level } = await sender()
    await expect(load(await level.restart(), snapshot)).rejects.toThrow(StateCorruptError)
    const withForeignRow = await (await memory()).restartWithRow(recordKey(1, bytes('a')), Buffer.alloc(9))
    await expect(load(withForeignRow, snapshot)).rejects.toThrow('an empty database')
    const half = await memory()
    const loader = await load(half, snapshot)
    await addAll(loader, chunks.slice(0, 1))
    await state.apply(log(21).slice(20))
    await expect(load(await half.restart(), await state.copies.snapshot())).rejects.toThrow(
      'do not belong to this snapshot',
    )
  })

  it('never opens a partly loaded snapshot as a state, wherever loading stopped (rule 6)', async () => {
    const { state } = await testStates.open(await memory())
    const small = await state.copies.snapshot()
    const { snapshot } = await sender()
    for (const one of [snapshot, small]) {
      const level = await memory()
      const loader = await load(level, one)
      while (!loader.isComplete) {
        await addAll(loader, [await one.chunk(loader.resumeCursor, maxBytes)])
        await expect(testStates.open(await level.restart())).rejects.toThrow(StateCorruptError)
      }
      await loader.finish()
      await testStates.open(await level.restart())
    }
  })

  it('leaves a complete, durable and verified state when it finishes loading a snapshot', async () => {
    const { snapshot, level: origin } = await sender()
    const level = await memory()
    const loader = await load(level, snapshot)
    await transfer(snapshot, loader, maxBytes)
    await loader.finish()
    const survivor = await level.afterPowerLoss(1)
    const { state } = await testStates.open(survivor)
    expect(state.verified).toBe(true)
    expect(await dump(survivor)).toEqual(await dump(origin))
  })

  it.each([
    ['index', { index: 20 + 1 }],
    ['term', { term: 2 }],
    ['digest', { digest: '0'.repeat(32) }],
  ])(
    'refuses to finish loading a snapshot whose %s differs from the announced value',
    async (what, difference) => {
      const { snapshot, chunks } = await sender()
      const { index, term, digest } = snapshot
      const loader = await StateLoader.open({
        level: await memory(),
        expected: { index, term, digest, ...difference },
      })
      const adding = chunks.map((chunk) => () => {
        const content = decodeChunk(chunk)
        return loader.add(what === 'index' ? encodeChunk({ ...content, snapshotIndex: 21 }) : chunk)
      })
      for (const add of adding) await add()
      await expect(loader.finish()).rejects.toThrow(StateCorruptError)
      await expect(loader.finish()).rejects.toThrow(`has ${what} `)
    },
  )
})

describe("corruption on the sender's disk", () => {
  it("fails the sender's state machine when a snapshot reaches a corrupt row, and does not send the row", async () => {
    const { level } = await sender()
    const key = recordKey(1, bytes('shared'))
    const row = Buffer.from((await level.get(key)) ?? [])
    row[row.length - 1] = (row.at(-1) ?? 0) ^ 1
    const { state } = await testStates.open(await level.restartWithRow(key, row))
    const snapshot = await state.copies.snapshot()
    await expect(chunksOf(snapshot)).rejects.toThrow(StateCorruptError)
    expect(state.failure?.type).toBe('corrupt')
    await expect(snapshot.chunk(undefined, maxBytes)).rejects.toThrow(StateCorruptError)
  })

  it('detects any missing or stale row of a snapshot on both the sender and the receiver (rule 9)', async () => {
    const level = await memory()
    const { state } = await testStates.open(level)
    for (const one of log(8)) {
      await state.apply([one])
      await state.flush()
    }
    let tried = 0
    for (const [key, now] of await rows(level)) {
      const older = level
        .valuesWrittenTo(key)
        .find((one) => one !== undefined && Buffer.compare(one, now) !== 0)
      for (const value of [undefined, ...(older === undefined ? [] : [older])]) {
        const corruptState = await level.restartWithRow(key, value)
        const opened = await testStates.open(corruptState).catch((error: unknown) => {
          // Corruption in a table that is kept in memory may already be detected when the state is opened.
          expect(error).toBeInstanceOf(StateCorruptError)
          return undefined
        })
        if (opened === undefined) continue
        const snapshot = await opened.state.copies.snapshot()
        const loader = await load(await memory(), snapshot)
        await transfer(snapshot, loader, maxBytes)
        await expect(loader.finish()).rejects.toThrow(StateCorruptError)
        await expect(snapshot.verify()).rejects.toThrow(StateCorruptError)
        expect(opened.state.failure?.type).toBe('corrupt')
        tried += 1
      }
    }
    expect(tried).toBeGreaterThan(10)
  })
})

describe('snapshot verification', () => {
  /** Returns a snapshot of a state that has silently lost one row. */
  async function snapshotWithMissingRow(): Promise<StateSnapshot> {
    const { level } = await sender()
    const { state } = await testStates.open(
      await level.restartWithRow(recordKey(1, bytes('shared')), undefined),
    )
    return state.copies.snapshot()
  }

  it("the sender verifies a snapshot's digest without rereading its rows if it has sent all chunks in order", async () => {
    const { level, state, chunks } = await sender()
    const opened = iterators(level)
    const snapshot = await state.copies.snapshot()
    await chunksOf(snapshot, maxBytes)
    const again = await snapshot.chunk(decodeChunk(chunks[2] as Chunk).after, maxBytes)
    expect(Buffer.compare(again.bytes, (chunks[2] as Chunk).bytes)).toBe(0)
    const before = opened()
    expect(await snapshot.verify()).toMatchObject({ index: 20, digest: snapshot.digest })
    expect(opened()).toBe(before)
  })

  it('verifying a snapshot while sending it gives the same result as rereading it, even if rows span chunks', async () => {
    const machine = await testStates.open(await memory())
    await machine.run(set('a', '1'), set('b', 'x'.repeat(1000)), set('c', 'y'.repeat(1000)), set('d', '2'))
    const one = await machine.state.copies.snapshot()
    const other = await machine.state.copies.snapshot()
    expect((await chunksOf(one, 500)).length).toBeGreaterThan(5)
    expect(await one.verify()).toEqual(await other.verify())
  })

  it('rereads all rows to verify a snapshot if some chunks were skipped (rule 9)', async () => {
    const { level, state, chunks } = await sender()
    const opened = iterators(level)
    const snapshot = await state.copies.snapshot()
    for (const chunk of chunks.slice(3)) await snapshot.chunk(decodeChunk(chunk).after, maxBytes)
    const before = opened()
    expect(await snapshot.verify()).toMatchObject({ index: 20 })
    expect(opened()).toBe(before + 1)
  })

  it('detects a missing row in a snapshot, whether or not its chunks were sent (rule 9)', async () => {
    await expect((await snapshotWithMissingRow()).verify()).rejects.toThrow(StateCorruptError)
    const sentSnapshot = await snapshotWithMissingRow()
    await chunksOf(sentSnapshot)
    await expect(sentSnapshot.verify()).rejects.toThrow('rows are absent')
  })
})

describe('on real LevelDB', () => {
  it('resumes loading after the receiver was closed midway, and opens the directory as a state', async () => {
    const { snapshot, chunks, level: origin } = await sender()
    const directory = await testStates.directory()
    const first = await openLevel(directory)
    const loader = await load(first, snapshot)
    await addAll(loader, chunks.slice(0, 3))
    await first.close()
    const second = await openLevel(directory)
    const resumed = await load(second, snapshot)
    expect(resumed.resumeCursor).toEqual(loader.resumeCursor)
    await transfer(snapshot, resumed, maxBytes)
    await resumed.finish()
    await second.close()
    const third = await openLevel(directory)
    const { state } = await testStates.open(third)
    expect(state.verified).toBe(true)
    await state.apply([entry(21, [])])
    await state.flush()
    expect(await state.verifyRows()).toMatchObject(state.digest)
    expect((await rows(third)).length).toBe((await rows(origin)).length)
  })
})

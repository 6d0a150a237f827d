import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Disk } from '../../../src/store/disk/disk.ts'
import type { Row } from '../../../src/store/engine/overlay.ts'
import { encodeRecord, StateCorruptError, seal, sealSize } from '../../../src/store/rows/record.ts'
import { recordKey } from '../../../src/store/rows/row-keys.ts'
import { ValueLevel } from '../../../src/store/values/value-level.ts'
import { valueFileKey } from '../../../src/store/values/value-pointer.ts'
import {
  originalKeyOfReplacedRow,
  watchLogKeyForReplacedRow,
} from '../../../src/store/watch-log/watch-log-rows.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { MemoryDisk, seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'

const directory = '/state'
const limits = { largeBytes: 40, fullBytes: 3000 }

type Rows = ReadonlyMap<string, Uint8Array>

/** A node's disk and LevelDB, with a model of the rows that they must contain. */
class Host {
  readonly disk: MemoryDisk
  raw: MemoryState
  level: ValueLevel
  /** The rows after the last batch that was acknowledged. */
  rows = new Map<string, Uint8Array>()
  #revision = 0
  readonly #random: () => number
  #processDisk: ProcessDisk

  private constructor(
    { disk, processDisk }: { readonly disk: MemoryDisk; readonly processDisk: ProcessDisk },
    raw: MemoryState,
    level: ValueLevel,
    random: () => number,
  ) {
    this.disk = disk
    this.#processDisk = processDisk
    this.raw = raw
    this.level = level
    this.#random = random
  }

  static async make(seed: number): Promise<Host> {
    const disk = new MemoryDisk({ seed })
    await disk.makeDirectory(directory)
    await disk.syncDirectory('/')
    const raw = new MemoryState()
    await raw.open()
    const processDisk = new ProcessDisk(disk)
    return new Host({ disk, processDisk }, raw, await open(processDisk.disk, raw), seeded(seed))
  }

  #pick(count: number): number {
    return Math.floor(this.#random() * count)
  }

  /** Returns a random batch like those of the state machine, and the expected rows after that batch. */
  batch(): { readonly batch: readonly Row[]; readonly after: Rows } {
    const batch = new Map<string, Row>()
    const after = new Map(this.rows)
    const put = (row: Row): void => {
      const name = Buffer.from(row.key).toString('latin1')
      batch.set(name, row)
      if (row.value === undefined) after.delete(name)
      else after.set(name, row.value)
    }
    for (let n = this.#pick(5); n >= 0; n--) {
      const key = recordKey(1, Buffer.from(`key-${this.#pick(12)}`))
      const before = after.get(key.toString('latin1'))
      // The watch log takes over most of the replaced records.
      if (before !== undefined && this.#random() < 0.7) {
        put({ key: watchLogKeyForReplacedRow(key, before), value: before, movedFrom: key })
      }
      this.#revision += 1
      const revision = this.#revision
      const value = Buffer.alloc(this.#random() < 0.3 ? 3 : this.#pick(700), revision)
      const record = { revision, createdRevision: 1, expires: undefined, contentType: 'text/plain', value }
      put({ key, value: this.#random() < 0.1 ? undefined : encodeRecord(key, record) })
    }
    // The watch log keeps only the newest 15 replaced records.
    const old = [...after.keys()].filter((name) => name.startsWith('\0\x84')).sort()
    for (const name of old.slice(0, Math.max(0, old.length - 15))) {
      put({ key: Buffer.from(name, 'latin1'), value: undefined })
    }
    return { batch: [...batch.values()], after }
  }

  async write(): Promise<void> {
    const { batch, after } = this.batch()
    await this.level.write(batch, realClock)
    this.rows = new Map(after)
  }

  /** Crashes in the middle of a batch, which may or may not survive, and reopens. */
  async crash(seed: number): Promise<void> {
    const { batch, after } = this.batch()
    void this.level.write(batch, realClock)
    for (let turns = this.#pick(12); turns > 0; turns--) await turn()
    this.#processDisk.end()
    const losesPower = this.#random() < 0.5
    const raw = losesPower ? await this.raw.afterPowerLoss(seed) : await this.raw.restart()
    if (losesPower) this.disk.losePower()
    else this.disk.crash()
    this.raw = raw
    this.#processDisk = new ProcessDisk(this.disk)
    this.level = await open(this.#processDisk.disk, raw)
    const found = await rowsOf(this.level)
    if (!isSame(found, this.rows)) this.rows = new Map(after)
  }

  /**
   * Makes a write to LevelDB or to a value file fail. Checks that writing stops, and then reopens everything.
   */
  async fail(seed: number): Promise<void> {
    if (this.#random() < 0.5) this.raw.failWrite(1 + this.#pick(3), 'ENOSPC')
    else
      this.disk.fail({ call: this.#random() < 0.5 ? 'write' : 'sync', code: 'ENOSPC', skip: this.#pick(3) })
    for (;;) {
      const { batch, after } = this.batch()
      try {
        await this.level.write(batch, realClock)
        this.rows = new Map(after)
      } catch {
        await expect(this.level.write([], realClock)).rejects.toThrow()
        await this.level.close()
        this.raw = await this.raw.restartAfterFailedWrite(seed)
        this.disk.heal()
        this.level = await open(this.#processDisk.disk, this.raw)
        if (!isSame(await rowsOf(this.level), this.rows)) this.rows = new Map(after)
        return
      }
    }
  }

  async check(): Promise<void> {
    const names = [...this.rows.keys()].sort()
    expect([...(await rowsOf(this.level)).keys()]).toEqual(names)
    const keys = names.map((name) => Buffer.from(name, 'latin1'))
    const wanted = names.map((name) => this.rows.get(name))
    const same = (found: readonly (Uint8Array | undefined)[]) =>
      found.every((value, at) => Buffer.compare(value ?? Buffer.alloc(0), wanted[at] ?? Buffer.of(1)) === 0)
    expect(same(await this.level.lock.read(() => this.level.getMany(keys)))).toBe(true)
    expect(same(keys.map((key) => this.level.getSync(key)))).toBe(true)
    expect(same([...(await rowsOf(this.level)).values()])).toBe(true)
    await this.level.checkFiles()
  }

  get liveBytes(): number {
    return [...this.rows.values()].reduce((sum, { length }) => sum + length, 0)
  }
}

function open(disk: Disk, level: MemoryState): Promise<ValueLevel> {
  return ValueLevel.open({
    database: level,
    disk,
    directory,
    watchLogKeyOf: watchLogKeyForReplacedRow,
    originalKeyOf: originalKeyOfReplacedRow,
    clock: realClock,
    limits,
  })
}

/** One process's access to the disk. After `end`, no further call starts, as if the process had died. */
class ProcessDisk {
  #isAlive = true
  readonly disk: Disk

  constructor(disk: Disk) {
    this.disk = new Proxy(disk, {
      get: (target, name: keyof Disk) => {
        const call = target[name].bind(target) as (...args: readonly unknown[]) => unknown
        return (...args: readonly unknown[]) => (this.#isAlive ? call(...args) : new Promise(() => {}))
      },
    })
  }

  end(): void {
    this.#isAlive = false
  }
}

/** Reads all records and replaced records, without the rows that describe value files. */
async function rowsOf(level: ValueLevel): Promise<Rows> {
  const all = await level.lock.read(() => level.iterator({ highWaterMarkBytes: 900 }).all())
  return new Map(
    all
      .map(([key, value]) => [Buffer.from(key).toString('latin1'), value] as const)
      .filter(([name]) => !name.startsWith('\0\x87')),
  )
}

function isSame(one: Rows, other: Rows): boolean {
  return (
    one.size === other.size &&
    [...one].every(([name, value]) => Buffer.compare(value, other.get(name) ?? Buffer.alloc(0)) === 0)
  )
}

describe('a LevelDB that keeps large values in separate value files', () => {
  it.each([1, 2, 3, 4, 5, 6, 7, 8])(
    'keeps every acknowledged row through crashes, failed writes and garbage collection (seed %i) (rule 29)',
    async (seed) => {
      const host = await Host.make(seed)
      for (let round = 0; round < 12; round++) {
        for (let n = 0; n < 15; n++) await host.write()
        await host.check()
        await host.crash(seed * 100 + round)
        await host.check()
        await host.fail(seed * 100 + round)
        await host.check()
      }
      await host.level.close()
    },
  )

  it('reclaims the space of replaced rows in value files', async () => {
    const host = await Host.make(9)
    for (let n = 0; n < 600; n++) await host.write()
    // Without garbage collection the files would take hundreds of kilobytes.
    await eventually(() => expect(host.disk.usedBytes).toBeLessThan(3 * host.liveBytes + limits.fullBytes))
    await host.check()
    await host.level.close()
  })

  it('reclaims the space of value files when all rows are deleted', async () => {
    const host = await Host.make(10)
    for (let n = 0; n < 100; n++) await host.write()
    const gone = [...host.rows.keys()].map((name) => ({
      key: Buffer.from(name, 'latin1'),
      value: undefined,
    }))
    await host.level.write(gone, realClock)
    // Only the file that new rows are appended to is left.
    await eventually(() => expect(host.disk.filesBelow(directory).length).toBe(1))
    await host.level.close()
  })

  describe('with keys that are longer than their values', () => {
    const keys = Array.from({ length: 10 }, (_, n) => recordKey(1, Buffer.alloc(400, n + 1)))
    const deletes = keys.map((key) => ({ key, value: undefined }))
    const record = { revision: 1, createdRevision: 1, expires: undefined, contentType: '' }
    const sets = keys.map((key) => ({
      key,
      value: encodeRecord(key, { ...record, value: Buffer.alloc(50) }),
    }))

    it('reclaims the space of deleted rows whose keys are longer than their values (rule 27)', async () => {
      const { level, disk } = await Host.make(1)
      await level.write(sets, realClock)
      await level.write(deletes, realClock)
      await level.sweepFiles({ includesLast: true, isEager: false })
      await eventually(() => expect(disk.filesBelow(directory)).toEqual([]))
      await level.close()
    })

    it('removes a value file whose values are all deleted, even if an older release undercounted its garbage (rule 27)', async () => {
      const { level, disk, raw } = await Host.make(1)
      await level.write(sets, realClock)
      const counts = Buffer.alloc(sealSize + 12)
      counts.writeUIntBE(disk.usedBytes, sealSize, 6)
      counts.writeUIntBE(10 * (sets[0]?.value.length ?? 0), sealSize + 6, 6)
      await raw.write(
        [...deletes, { key: valueFileKey(1), value: seal(valueFileKey(1), 1, counts) }],
        realClock,
      )
      await level.close()
      const reopened = await open(disk, await raw.restartAfterFailedWrite(1))
      await reopened.sweepFiles({ includesLast: false, isEager: false })
      await eventually(() => expect(disk.filesBelow(directory)).toEqual([]))
      await reopened.close()
    })
  })

  it('reports corruption if a value file that keys need is missing or truncated (rule 29)', async () => {
    for (const fault of ['missing', 'short']) {
      const host = await Host.make(11)
      for (let n = 0; n < 30; n++) await host.write()
      await host.level.close()
      for (const path of host.disk.filesBelow(directory)) {
        const bytes = host.disk.contents(path)
        await host.disk.remove(path)
        if (fault === 'short') {
          const file = await host.disk.open(path, { access: 'create' })
          await file.write(0, bytes.subarray(1))
        }
      }
      const raw = await host.raw.restart()
      await expect(open(host.disk, raw)).rejects.toThrow(StateCorruptError)
    }
  })

  it('refuses further writes after garbage collection has found a corrupt value that is still in use (rule 29)', async () => {
    const { host, path } = await withDeadRows()
    host.disk.flip(path, 8 * (host.disk.contents(path).length - 1))
    const level = await open(host.disk, await host.raw.restart())
    await eventually(async () =>
      expect(await level.write([], realClock).catch((error: unknown) => error)).toBeInstanceOf(
        StateCorruptError,
      ),
    )
    await expect(level.checkFiles()).rejects.toThrow(StateCorruptError)
    await level.close()
  })

  it('tolerates corruption of bytes that no key needs, and removes the corrupt value file', async () => {
    const { deadBytes } = await withDeadRows()
    for (let at = 0; at < deadBytes; at++) {
      const { host, path, live } = await withDeadRows()
      host.disk.flip(path, 8 * at)
      const level = await open(host.disk, await host.raw.restart())
      // Either `checkFiles` or the sweeper may find the corruption first.
      if (at % 2 === 0) await level.checkFiles()
      while (host.disk.filesBelow(directory).includes(path)) {
        await level.write([], realClock)
        await level.checkFiles()
      }
      expect(level.getSync(live.key), `byte ${at}`).toEqual(live.value)
      await level.close()
    }
  })

  it('opens the state although a value file is missing, if no key needs the file', async () => {
    const { host, path, live } = await withDeadRows()
    const raw = await host.raw.restart()
    await raw.write([{ key: live.key, value: undefined }], realClock)
    await host.disk.remove(path)
    const level = await open(host.disk, raw)
    await level.checkFiles()
    await level.write([live], realClock)
    expect(level.getSync(live.key)).toEqual(live.value)
    await level.close()
  })

  it('writes value files back to disk if they were deleted from the directory while they were open', async () => {
    const host = await Host.make(13)
    for (let n = 0; n < 3; n++) await host.write()
    expect(await host.level.restoreFiles()).toEqual([])
    const paths = host.disk.filesBelow(directory)
    for (const path of paths) await host.disk.remove(path)
    const [restored] = await Promise.all([host.level.restoreFiles(), host.write()])
    expect(restored).toHaveLength(paths.length)
    await host.write()
    await host.crash(13)
    await host.check()
    await host.level.close()
  })
})

/**
 * Creates one closed value file that is mostly garbage. It has three rows: a deleted row, a replaced row in
 * the watch log, and a key's current row.
 */
async function withDeadRows() {
  const host = await Host.make(12)
  const row = (revision: number, size: number) => {
    const key = recordKey(1, Buffer.of(revision))
    const record = {
      revision,
      createdRevision: 1,
      expires: undefined,
      contentType: '',
      value: Buffer.alloc(size),
    }
    return { key, value: encodeRecord(key, record) }
  }
  const dead = row(1, 110)
  const replaced = row(2, 16)
  const live = row(3, 16)
  await host.level.write([dead, replaced, live], realClock)
  const moved = {
    key: watchLogKeyForReplacedRow(replaced.key, replaced.value),
    value: replaced.value,
    movedFrom: replaced.key,
  }
  await host.level.write(
    [moved, ...[dead, replaced].map(({ key }) => ({ key, value: undefined }))],
    realClock,
  )
  await host.level.close()
  const [path = ''] = host.disk.filesBelow(directory)
  return { host, path, live, deadBytes: host.disk.contents(path).length - live.value.length }
}

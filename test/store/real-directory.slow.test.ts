// Tests the parts that the simulator cannot run: LevelDB's files, hard links and file snapshots. It takes
// random steps in real directories, and compares the keys with a model. Value files and the watch log are
// tiny, so that garbage collection almost always runs. No byte is corrupted, so every report of corruption is
// wrong.
//
// The seed decides the steps, but not the order in which the disk answers.

import { existsSync } from 'node:fs'
import { readdir, readlink, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { realClock } from '../../src/runtime/clock.ts'
import { openLevel } from '../../src/store/apply/open.ts'
import { realDisk } from '../../src/store/disk/real-disk.ts'
import type { StateLevel } from '../../src/store/engine/level.ts'
import { adoptReceivedFiles } from '../../src/store/snapshots/files.ts'
import { StateLoader } from '../../src/store/snapshots/loader.ts'
import { copyState, surveyState } from '../../src/store/snapshots/salvage.ts'
import { WatchLogGoneError } from '../../src/store/watch-log/watch-log-reader.ts'
import { seeded } from '../../src/testing/simulator/storage/memory-disk.ts'
import { bootstrapRecord, del, type Machine, set, TestStates, transfer } from '../support/state-fixtures.ts'

const limits = { largeBytes: 100, fullBytes: 16_000 }
const options = {
  bootstrapRecord: { ...bootstrapRecord, valueBytes: 2 ** 20 },
  watchLog: { ageMs: 600_000, bytes: 60_000 },
  flushEveryMs: 0,
}

class RandomWalk {
  readonly #testStates: TestStates
  readonly #random: () => number
  readonly #model = new Map<string, string>()
  /** The value that each revision wrote. */
  readonly #valuesByRevision = new Map<number, string>()
  /** Readers that continue in parallel with later steps. */
  #readers: Promise<unknown>[] = []
  #machine: Machine
  #directory: string
  readonly directories: string[]
  /** The value files that existed at one step, and were gone at a later step. */
  readonly collected = new Set<string>()
  #knownValueFiles: readonly string[] = []

  constructor(testStates: TestStates, machine: Machine, directory: string, seed: number) {
    this.#testStates = testStates
    this.#machine = machine
    this.#directory = directory
    this.directories = [directory]
    this.#random = seeded(seed)
  }

  async step(): Promise<void> {
    await this.#write()
    const steps = [
      ...[0, 1, 2].map(() => () => this.#write()),
      () => this.#list({ aborts: false }),
      () => this.#list({ aborts: true }),
      () => this.#list({ aborts: true }),
      () => this.#inParallel(this.#readWatchLog()),
      () => this.#inParallel(this.#machine.state.verifyRows({ checksTableFiles: true })),
      () => this.#inParallel(this.#abortBackup()),
      () => this.#deleteFile(),
      () => this.#reopen(),
      () => this.#sendFiles(),
      () => this.#sendFiles(),
      () => (this.#pick(2) === 0 ? this.#sendRows() : this.#copy()),
    ]
    await steps[this.#pick(steps.length)]?.()
    const key = this.#key()
    expect(await this.#machine.text(key)).toBe(this.#model.get(key))
    for (const path of this.#knownValueFiles) if (!existsSync(path)) this.collected.add(path)
    this.#knownValueFiles = await this.#valueFiles()
  }

  async close(): Promise<void> {
    await this.#list({ aborts: false })
    await this.#close()
  }

  #pick(count: number): number {
    return Math.floor(this.#random() * count)
  }

  #key(): string {
    return `key-${this.#pick(60)}`
  }

  async #valueFiles(): Promise<readonly string[]> {
    return (await readdir(this.#directory))
      .filter((name) => name.endsWith('.values'))
      .map((name) => join(this.#directory, name))
  }

  async #write(): Promise<void> {
    for (let n = this.#pick(20); n >= 0; n--) {
      const key = this.#key()
      if (this.#pick(5) === 0) {
        await this.#machine.run(del(key))
        this.#model.delete(key)
        continue
      }
      const size = this.#pick(200) === 0 ? 2 ** 20 : this.#pick([1, 150, 4000, 4000][this.#pick(4)] ?? 0)
      const value = ''.padEnd(size, `${this.#machine.next} `)
      this.#valuesByRevision.set(this.#machine.state.revision + 1, value)
      await this.#machine.run(set(key, value))
      this.#model.set(key, value)
    }
  }

  #inParallel(reader: Promise<unknown>): void {
    reader.catch(() => 'the next close gets the error')
    this.#readers.push(reader)
  }

  async #list({ aborts }: { readonly aborts: boolean }): Promise<void> {
    const expected = new Map(this.#model)
    const read = await this.#machine.state.reads.openRead([{ store: 'default' }], {
      limit: 15,
      maxBytes: 2 ** 21,
    })
    const found = new Map<string, string>()
    const readAll = async () => {
      for await (const page of read.pages())
        for (const { key, value } of page) found.set(`${Buffer.from(key)}`, `${Buffer.from(value)}`)
    }
    const readAndAbort = async (turns: number) => {
      const ended = Promise.allSettled([readAll()])
      for (let n = 0; n < turns; n++) await turn()
      await read.close()
      await ended
      for (const [key, value] of found) expect(value).toBe(expected.get(key))
    }
    const finish = async () => {
      await readAll().finally(read.close)
      expect(found).toEqual(expected)
    }
    this.#inParallel(aborts ? readAndAbort(this.#pick(8)) : finish())
  }

  async #abortBackup(): Promise<void> {
    let left = this.#pick(3)
    for await (const _ of this.#machine.state.copies.backup()) if (left-- === 0) break
  }

  async #readWatchLog(): Promise<void> {
    const { since, pages } = await this.#machine.state.reads.openWatchLog()
    try {
      for await (const { events } of pages({
        after: { revision: since },
        store: 1,
        matches: () => true,
        values: true,
      })) {
        for (const { revision, record } of events) {
          expect(record?.value && `${Buffer.from(record.value)}`).toBe(this.#valuesByRevision.get(revision))
        }
      }
    } catch (error) {
      // Later writes may evict events from the watch log, but a kept event must never lose its value.
      if (!(error instanceof WatchLogGoneError && error.message.includes('not kept'))) throw error
    }
  }

  async #deleteFile(): Promise<void> {
    const at = this.#random()
    await Promise.all(this.#readers)
    await this.#machine.state.flush()
    const files = (await this.#valueFiles()).slice(0, -1)
    const path = files[Math.floor(at * files.length)]
    if (path !== undefined) await rm(path, { force: true })
    await this.#list({ aborts: false })
  }

  async #close(): Promise<void> {
    const { state } = this.#machine
    await Promise.all(this.#readers.splice(0))
    expect(state.copies.openCheckpoints + state.reads.longReadCount()).toBe(0)
    await state.copies.recreateDeletedFiles()
    await state.close()
    expect(this.#testStates.failures).toEqual([])
  }

  async #open(level: StateLevel): Promise<void> {
    const { state } = await this.#testStates.open(level, options)
    expect(state.digest).toEqual(this.#machine.state.digest)
    this.#machine = this.#machine.on(state)
  }

  async #reopen(): Promise<void> {
    await this.#close()
    await this.#open(await openLevel(this.#directory, limits))
  }

  async #moveToNewDirectory(): Promise<string> {
    this.#directory = await this.#testStates.directory()
    this.directories.push(this.#directory)
    return this.#directory
  }

  async #sendFiles(): Promise<void> {
    const snapshot = await this.#machine.state.copies.snapshotInFiles()
    const directory = await this.#moveToNewDirectory()
    for (const { name, bytes } of snapshot.files)
      await writeFile(join(directory, name), (await snapshot.readChunk(name, 0, bytes)).bytes)
    await snapshot.close()
    await this.#close()
    const level = await openLevel(directory, limits)
    await adoptReceivedFiles({ level, expected: snapshot })
    await this.#open(level)
  }

  async #sendRows(): Promise<void> {
    const snapshot = await this.#machine.state.copies.snapshot()
    const level = await openLevel(await this.#moveToNewDirectory(), limits)
    const loader = await StateLoader.open({ level, expected: snapshot })
    await transfer(snapshot, loader, 256 * 1024)
    await loader.finish()
    await snapshot.close()
    await this.#close()
    await this.#open(level)
  }

  async #copy(): Promise<void> {
    await this.#close()
    const source = { disk: realDisk, directory: this.#directory, clock: realClock }
    const survey = await surveyState(source, (loss) => expect(loss).toBeUndefined())
    if (survey?.isComplete !== true) throw new Error('The rows in the files do not match the digest.')
    const level = await openLevel(await this.#moveToNewDirectory(), limits)
    await copyState(source, survey, level)
    await this.#open(level)
  }
}

/** The paths of the open files of this process. Only Linux exposes them. */
async function openPaths(): Promise<readonly string[]> {
  const descriptors = process.platform === 'linux' ? await readdir('/proc/self/fd') : []
  return Promise.all(
    descriptors.map((name) => readlink(`/proc/self/fd/${name}`).catch(() => 'closed meanwhile')),
  )
}

const first = Number(process.env['TRIVET_SEED'] ?? 1)
const seeds = Array.from({ length: Number(process.env['TRIVET_SEEDS'] ?? 3) }, (_, n) => first + n)

it.each(seeds)(
  'keeps every key through garbage collection of value files, snapshots and aborted reads (seed %i)',
  async (seed) => {
    await using testStates = new TestStates()
    const directory = await testStates.directory()
    const walk = new RandomWalk(
      testStates,
      await testStates.open(await openLevel(directory, limits), options),
      directory,
      seed,
    )
    for (let step = 0; step < 80; step++) await walk.step()
    await walk.close()
    expect(walk.collected.size).toBeGreaterThan(5)
    expect(
      (await openPaths()).filter((path) => walk.directories.some((one) => path.startsWith(one))),
    ).toEqual([])
    for (const checkpoints of walk.directories.map((one) => join(one, 'frozen')).filter(existsSync))
      expect(await readdir(checkpoints)).toEqual([])
  },
)

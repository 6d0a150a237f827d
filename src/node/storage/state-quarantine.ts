// Sets a corrupt LevelDB directory aside (quarantine), and removes it later. The directory is kept for as
// long as it may have the only copy of its keys.

import { join } from 'node:path'
import type { Wal } from '../../store/wal/wal.ts'
import type { DataDirectory } from './data-directory.ts'
import {
  type QuarantineRecord,
  quarantineDirectoryName,
  readQuarantineRecord,
  removeQuarantineRecord,
  writeQuarantineRecord,
} from './quarantine-record.ts'
import type { Repairs } from './repairs.ts'

type StateQuarantineOptions = DataDirectory & { readonly repairs: () => Repairs }

export class StateQuarantine {
  readonly #options: StateQuarantineOptions
  readonly #keptCorruptStatePath: string
  #keepsCorruptState = false

  constructor(options: StateQuarantineOptions) {
    this.#options = options
    this.#keptCorruptStatePath = join(options.directory, quarantineDirectoryName)
  }

  /**
   * Whether a corrupt LevelDB directory is being kept while the Raft log is replayed to replace it. Valid
   * after the first call of `endIfReplaced`.
   */
  get keepsCorruptState(): boolean {
    return this.#keepsCorruptState
  }

  /** Quarantines a state durably. Quarantining the same state again does not count as a second repair. */
  async add(record: QuarantineRecord): Promise<void> {
    const existingRecord = await readQuarantineRecord(this.#options)
    const write = () => writeQuarantineRecord(this.#options, record)
    if (existingRecord === 'corrupt' || existingRecord?.directory !== record.directory)
      await this.#options.repairs().begin({ what: 'state', why: record.why }, write)
    else if (existingRecord.evidence !== record.evidence) await write()
  }

  /**
   * Ends the quarantine if the Raft log now refers to another LevelDB directory. Call this before unused
   * directories are removed.
   */
  async endIfReplaced(log: Pick<Wal, 'base'>): Promise<void> {
    const directoryInUse = log.base.directory
    const { disk, directory } = this.#options
    const record = await readQuarantineRecord(this.#options)
    const names = await disk.list(directory)
    this.#keepsCorruptState = names.includes(quarantineDirectoryName)
    if (record === undefined || record === 'corrupt' || record.directory === directoryInUse) return
    // A Raft log that begins at index 0 is about to be replayed into an empty LevelDB. Keep the corrupt
    // directory until that replay is done, because it may have the only other copy of the keys.
    if (log.base.index === 0 && !this.#keepsCorruptState && names.includes(record.directory)) {
      await disk.rename(join(directory, record.directory), this.#keptCorruptStatePath)
      this.#keepsCorruptState = true
    }
    await removeQuarantineRecord(this.#options)
  }

  /** Removes the quarantined state that was kept. Call this when the replay has caught up. Never rejects. */
  async removeCorruptState(): Promise<void> {
    this.#keepsCorruptState = false
    try {
      await this.#options.disk.removeDirectory(this.#keptCorruptStatePath)
    } catch (cause) {
      this.#options.onNotice(new Error(`${this.#keptCorruptStatePath} could not be removed.`, { cause }))
    }
  }
}

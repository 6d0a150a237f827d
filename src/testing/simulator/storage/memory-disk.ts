// An in-memory disk. A seed decides which unsynced writes it keeps, tears or loses, as a real disk may. Tests
// can also make it fail, fill up or hang.
//
// Each file has two contents: the page cache, which reads return, and the durable bytes, which survive a
// power loss. A write changes the cache, and a sync makes the change durable. File names work the same way: a
// change becomes durable when its directory is synced.

import { dirname, sep } from 'node:path'
import type { Disk, DiskFile, FileAccess } from '../../../store/disk/disk.ts'
import { Random } from '../random.ts'
import { isAllZeros, MemoryFile } from './memory-file.ts'

export type DiskCall =
  | 'list'
  | 'makeDirectory'
  | 'open'
  | 'rename'
  | 'link'
  | 'remove'
  | 'syncDirectory'
  | 'size'
  | 'read'
  | 'readUncached'
  | 'write'
  | 'sync'
  | 'close'

/** A file or directory, independent of its name. */
type Inode = { readonly type: 'directory' } | MemoryFile

/**
 * One atomic change of directory entries. A rename is a single change, so it happens completely or not at
 * all.
 */
type DirectoryEntryChange = readonly { readonly path: string; readonly inode: Inode | undefined }[]

/** A point-in-time image of a disk: every path, with a copy of its file. */
export type DiskImage = ReadonlyMap<string, Inode>

type MemoryDiskOptions = {
  /** Decides which data a power loss destroys, where writes tear, and in which order calls finish. */
  readonly seed: number
  /** The size of the disk, in bytes. */
  readonly capacity?: number
  /** With `false`, syncs succeed without making anything durable. */
  readonly syncs?: boolean
  /**
   * Simulates the latency of a call: the call takes effect when the returned promise resolves. Default: a few
   * microtasks. If the process ends during this wait, a write may be torn, which means that only a part of it
   * is written.
   */
  readonly pause?: (call: DiskCall, path: string) => Promise<void>
}

/**
 * The calls that change the disk. Crash tests stop the process only at these calls. A crash at any other call
 * would leave the same disk as a crash right after the previous change.
 */
const diskChangingCalls: ReadonlySet<DiskCall> = new Set([
  'makeDirectory',
  'open',
  'rename',
  'link',
  'remove',
  'syncDirectory',
  'write',
  'sync',
])

type ScheduledHang = {
  readonly call: DiskCall
  readonly path: string
  readonly released: Promise<void>
  /** How many more matching calls pass before the first call hangs. */
  callsToSkip: number
  /** How many more matching calls will hang. */
  callsToHang: number
}

type ScheduledFailure = {
  readonly call: DiskCall
  readonly code: string
  readonly path: string
  callsToSkip: number
}

export class MemoryDisk implements Disk {
  /** The number of calls so far that change the disk or open a file. */
  changingCallCount = 0
  capacity: number
  readonly #random: () => number
  readonly #syncs: boolean
  readonly #simulateLatency: MemoryDiskOptions['pause']
  /**
   * One function for each disk call in progress. If the process ends during the call, the function simulates
   * a torn write: it writes only a random prefix of the call's bytes.
   */
  readonly #tornWriteCallbacks = new Set<() => void>()
  #inodeByPath = new Map<string, Inode>([[sep, { type: 'directory' }]])
  #durableInodeByPath = new Map(this.#inodeByPath)
  #unsyncedEntryChanges: DirectoryEntryChange[] = []
  #scheduledFailures: ScheduledFailure[] = []
  #hangs: ScheduledHang[] = []
  readonly #hangReleases = new Set<() => void>()
  /**
   * The write that `misdirectNextWrite` has scheduled. Its state is `ordered` until the write happens, and
   * then `fresh` until the next write to the same file.
   */
  #misdirectedWrite: { readonly path: string; readonly state: 'ordered' | 'fresh' } | undefined
  #stopAtCall = Number.POSITIVE_INFINITY
  #isStopped = false
  #onStop: () => void = () => {}
  /** Incremented by every restart, so that the calls and file handles of an earlier process never return. */
  #restartCount = 0

  constructor(options: MemoryDiskOptions) {
    this.#random = seeded(options.seed)
    this.#syncs = options.syncs ?? true
    this.#simulateLatency = options.pause
    this.capacity = options.capacity ?? Number.POSITIVE_INFINITY
  }

  /**
   * Simulates the death of the process during a later disk call. `calls` says which call that is, counted
   * from now like `changingCallCount`. If the call is a write, only a part of it is written. Later calls have
   * no effect and never return. Resolves when the process has stopped.
   */
  stopAfter(calls: number): Promise<void> {
    this.#stopAtCall = this.changingCallCount + calls
    return new Promise((resolve) => {
      this.#onStop = resolve
    })
  }

  /**
   * Simulates a killed and restarted process. Its writes stay readable, synced or not, because the page cache
   * survives. Only the sectors whose sync has failed may be lost from the cache.
   */
  crash(): void {
    this.#restart()
    for (const file of this.#allFiles()) file.evictFailedSyncSectors(() => this.#random() < 0.5)
  }

  /**
   * Simulates a power loss, which may destroy any unsynced sector or directory entry. `keep` is the
   * probability that each survives; 0 loses all of them.
   */
  losePower(options: { readonly keep?: number } = {}): void {
    const keepProbability = options.keep ?? this.#random()
    this.#restart()
    for (const change of this.#unsyncedEntryChanges) {
      if (this.#random() < keepProbability) applyEntryChange(this.#durableInodeByPath, change)
    }
    this.#unsyncedEntryChanges = []
    for (const path of [...this.#durableInodeByPath.keys()].sort()) {
      if (path !== sep && !this.#durableInodeByPath.has(dirname(path))) this.#durableInodeByPath.delete(path)
    }
    this.#inodeByPath = new Map(this.#durableInodeByPath)
    for (const file of this.#allFiles()) file.losePower(() => this.#random() < keepProbability)
  }

  /**
   * Makes one call of this kind fail, after `skip` matching calls. Only calls on a path that contains `path`
   * match. A failed sync loses the data that was not durable yet.
   */
  fail(fault: { call: DiskCall; code: string; path?: string; skip?: number }): void {
    this.#scheduledFailures.push({
      call: fault.call,
      code: fault.code,
      path: fault.path ?? '',
      callsToSkip: fault.skip ?? 0,
    })
  }

  /**
   * Makes calls of this kind hang before they take effect, until the returned function is called. The first
   * `skip` matching calls pass. Only calls on a path that contains `path` match.
   */
  hang(call: DiskCall, options: { path?: string; skip?: number; count?: number } = {}): () => void {
    const { promise, resolve } = Promise.withResolvers<void>()
    const { path = '', skip = 0, count = Number.POSITIVE_INFINITY } = options
    const scheduledHang = { call, path, released: promise, callsToSkip: skip, callsToHang: count }
    this.#hangs.push(scheduledHang)
    const release = () => {
      this.#hangs = this.#hangs.filter((other) => other !== scheduledHang)
      this.#hangReleases.delete(release)
      resolve()
    }
    this.#hangReleases.add(release)
    return release
  }

  /** Cancels all scheduled failures and hangs, and lifts the capacity limit. */
  heal(): void {
    this.#scheduledFailures = []
    for (const release of this.#hangReleases) release()
    this.#hangReleases.clear()
    this.capacity = Number.POSITIVE_INFINITY
  }

  /** Flips one bit of a file, on the disk and in the cache. */
  flip(path: string, bit: number): void {
    this.#fileAt(path).flip(bit)
  }

  /** Durably removes a file's directory entry, as a fault would. Open handles can still use the file. */
  loseFile(path: string): void {
    this.#inodeByPath.delete(path)
    this.#durableInodeByPath.delete(path)
    this.#unsyncedEntryChanges.push([{ path, inode: undefined }])
  }

  /** Returns a copy of all files, like a snapshot of the frozen file system. */
  image(): DiskImage {
    return copyOf(this.#inodeByPath)
  }

  /** Durably replaces the contents of the disk with an image. No process may be running. */
  putBack(image: DiskImage): void {
    this.#inodeByPath = copyOf(image)
    this.#durableInodeByPath = new Map(this.#inodeByPath)
    this.#unsyncedEntryChanges = []
  }

  hasFile(path: string): boolean {
    return this.#inodeByPath.get(path)?.type === 'file'
  }

  /** The sorted paths of all files in a directory and its subdirectories. */
  filesBelow(directory: string): readonly string[] {
    const matchingEntries = [...this.#inodeByPath].filter(
      ([path, inode]) => inode.type === 'file' && path.startsWith(`${directory}${sep}`),
    )
    return matchingEntries.map(([path]) => path).sort()
  }

  /** The total size of all files, in bytes. */
  get usedBytes(): number {
    return this.#allFiles().reduce((sum, file) => sum + file.length, 0)
  }

  /**
   * The offset at which the file's last durable write began. Writes of only zeros do not count. In a log, the
   * data before this offset belongs to earlier writes, which have been acknowledged.
   */
  lastDurable(path: string): number {
    return this.#fileAt(path).lastDurable
  }

  /**
   * Misdirects the next write to a path that contains `path`: the write reports success, but lands at an
   * earlier offset of the file. Writes of only zeros are not affected.
   */
  misdirectNextWrite(path: string): void {
    this.#misdirectedWrite = { path, state: 'ordered' }
  }

  /**
   * Whether a misdirected write, which lands at a wrong offset, is scheduled or is still the last write to
   * its file. A node cannot detect such a write until the next write to the file, because until then the file
   * just seems to end earlier.
   */
  get hasMisdirectedWrite(): boolean {
    return this.#misdirectedWrite !== undefined
  }

  /** The contents of the whole file, as a read would return them. */
  contents(path: string): Uint8Array {
    return this.#fileAt(path).contents.slice()
  }

  list(directory: string): Promise<readonly string[]> {
    return this.#call('list', directory, () => {
      this.#expectDirectory(directory, 'list')
      const prefix = directory === sep ? sep : `${directory}${sep}`
      const pathsBelow = [...this.#inodeByPath.keys()].filter(
        (path) => path !== sep && path.startsWith(prefix),
      )
      return pathsBelow.map((path) => path.slice(prefix.length)).filter((name) => !name.includes(sep))
    })
  }

  makeDirectory(directory: string): Promise<void> {
    return this.#call('makeDirectory', directory, () => {
      if (this.#inodeByPath.get(directory)?.type === 'directory') return
      if (this.#inodeByPath.has(directory)) throw diskError('EEXIST', 'makeDirectory', directory)
      this.#changeEntries('makeDirectory', [{ path: directory, inode: { type: 'directory' } }])
    })
  }

  open(path: string, how: FileAccess): Promise<DiskFile> {
    return this.#call('open', path, () => {
      const existingInode = this.#inodeByPath.get(path)
      if (how.access === 'create') {
        if (existingInode !== undefined) throw diskError('EEXIST', 'open', path)
        const inode = new MemoryFile()
        this.#changeEntries('open', [{ path, inode }])
        return this.#createFileHandle(path, inode, how)
      }
      if (existingInode === undefined) throw diskError('ENOENT', 'open', path)
      if (existingInode.type === 'directory') throw diskError('EISDIR', 'open', path)
      return this.#createFileHandle(path, existingInode, how)
    })
  }

  rename(from: string, to: string): Promise<void> {
    return this.#call('rename', from, () => {
      const inode = this.#inodeByPath.get(from)
      if (inode === undefined) throw diskError('ENOENT', 'rename', from)
      if (inode.type === 'directory' && this.#inodeByPath.has(to)) throw diskError('ENOTEMPTY', 'rename', to)
      // Everything in a directory moves with it.
      const childPaths = inode.type === 'directory' ? this.#pathsBelow(from) : []
      this.#changeEntries('rename', [
        { path: from, inode: undefined },
        { path: to, inode },
        ...childPaths.map((path) => ({ path, inode: undefined })),
        ...childPaths.map((path) => ({
          path: to + path.slice(from.length),
          inode: this.#inodeByPath.get(path),
        })),
      ])
    })
  }

  link(from: string, to: string): Promise<void> {
    return this.#call('link', from, () => {
      const inode = this.#fileAt(from)
      if (this.#inodeByPath.has(to)) throw diskError('EEXIST', 'link', to)
      this.#changeEntries('link', [{ path: to, inode }])
    })
  }

  remove(path: string): Promise<void> {
    return this.#call('remove', path, () => {
      this.#fileAt(path)
      this.#changeEntries('remove', [{ path, inode: undefined }])
    })
  }

  removeDirectory(directory: string): Promise<void> {
    return this.#call('remove', directory, () => {
      for (const path of [...this.#pathsBelow(directory), directory].sort().reverse()) {
        if (this.#inodeByPath.has(path)) this.#changeEntries('remove', [{ path, inode: undefined }])
      }
    })
  }

  hasDirectory(path: string): boolean {
    return this.#inodeByPath.get(path)?.type === 'directory'
  }

  /**
   * Returns an object that identifies the directory at `path`. A directory that is removed and created again
   * gets a new object.
   */
  directoryAt(path: string): object {
    const inode = this.#inodeByPath.get(path)
    if (inode?.type !== 'directory') throw diskError('ENOENT', 'list', path)
    return inode
  }

  syncDirectory(directory: string): Promise<void> {
    return this.#call('syncDirectory', directory, () => {
      this.#expectDirectory(directory, 'syncDirectory')
      if (!this.#syncs) return
      const pendingChanges = this.#unsyncedEntryChanges
      // Syncing a directory makes those changes durable that add or remove a name in the directory. Only the
      // first two paths of a change matter here: they are a rename's source and target. Any further paths are
      // the contents of a renamed directory, and become durable with the rename.
      const becomesDurable = (change: DirectoryEntryChange) =>
        change.slice(0, 2).some(({ path }) => dirname(path) === directory)
      this.#unsyncedEntryChanges = pendingChanges.filter((change, index) => {
        if (!becomesDurable(change)) {
          // This change stays pending, unless it lies inside a directory that was renamed later. If that
          // rename becomes durable now, it already includes this change.
          return !pendingChanges
            .slice(index + 1)
            .some((later) => becomesDurable(later) && renamesAncestorOf(later, change))
        }
        applyEntryChange(this.#durableInodeByPath, change)
        return false
      })
    })
  }

  #createFileHandle(path: string, inode: MemoryFile, how: FileAccess): DiskFile {
    const restartCountAtOpen = this.#restartCount
    let isOpen = true
    const call = <T>(name: DiskCall, run: () => T, tearWrite?: () => void): Promise<T> => {
      if (restartCountAtOpen !== this.#restartCount) return new Promise(() => {})
      if (!isOpen) return Promise.reject(diskError('EBADF', name, path))
      return this.#call(name, path, run, tearWrite)
    }
    return {
      size: () => call('size', () => inode.length),
      read: (position, into) =>
        call(how.isUncached === true ? 'readUncached' : 'read', () => {
          const bytes = inode.contents.subarray(position, position + into.length)
          into.set(bytes)
          return bytes.length
        }),
      readBlocking: (position, into) => {
        const bytes = inode.contents.subarray(position, position + into.length)
        into.set(bytes)
        return bytes.length
      },
      write: (position, bytes) => {
        if (how.access === 'read') return Promise.reject(diskError('EBADF', 'write', path))
        const tearWrite = () => this.#tearWrite(inode, position, bytes)
        return call(
          'write',
          () => this.#write(path, inode, { position, bytes, durable: how.durable }),
          tearWrite,
        )
      },
      sync: () =>
        call('sync', () => {
          this.#failSync('sync', path, inode)
          if (this.#syncs) inode.sync()
        }),
      close: () =>
        call('close', () => {
          isOpen = false
        }),
    }
  }

  /**
   * Runs a disk call. Before the call takes effect, it may hang, be delayed, fail, or be cut off by the end
   * of the process.
   */
  async #call<T>(call: DiskCall, path: string, run: () => T, tearWrite = () => {}): Promise<T> {
    const restartCountAtCall = this.#restartCount
    if (diskChangingCalls.has(call)) this.changingCallCount += 1
    if (this.#isStopped) return new Promise<never>(() => {})
    if (diskChangingCalls.has(call) && this.changingCallCount >= this.#stopAtCall) {
      this.#isStopped = true
      tearWrite()
      this.#onStop()
      return new Promise<never>(() => {})
    }
    if (this.#simulateLatency !== undefined) this.#tornWriteCallbacks.add(tearWrite)
    await this.#waitIfHanging(call, path)
    if (this.#simulateLatency !== undefined) await this.#simulateLatency(call, path)
    else for (let microtasks = Math.floor(this.#random() * 3); microtasks > 0; microtasks--) await undefined
    this.#tornWriteCallbacks.delete(tearWrite)
    if (this.#isStopped || restartCountAtCall !== this.#restartCount) return new Promise<never>(() => {})
    // Inject a scheduled failure, unless the call is a sync. `#failSync` injects the failures of syncs,
    // because they must also hit the sync that is part of a durable write.
    const failureCode = call === 'sync' ? undefined : this.#takeFailureCode(call, path)
    if (failureCode !== undefined) {
      tearWrite()
      throw diskError(failureCode, call, path)
    }
    const result = run()
    await undefined
    if (this.#isStopped || restartCountAtCall !== this.#restartCount) return new Promise<never>(() => {})
    return result
  }

  #waitIfHanging(call: DiskCall, path: string): Promise<void> | undefined {
    for (const scheduledHang of this.#hangs) {
      if (
        scheduledHang.call !== call ||
        scheduledHang.callsToHang === 0 ||
        !path.includes(scheduledHang.path)
      )
        continue
      if (scheduledHang.callsToSkip === 0) {
        scheduledHang.callsToHang -= 1
        return scheduledHang.released
      }
      scheduledHang.callsToSkip -= 1
    }
    return undefined
  }

  #takeFailureCode(call: DiskCall, path: string): string | undefined {
    for (const fault of this.#scheduledFailures) {
      if (fault.call !== call || !path.includes(fault.path)) continue
      if (fault.callsToSkip > 0) {
        fault.callsToSkip -= 1
        continue
      }
      this.#scheduledFailures = this.#scheduledFailures.filter((other) => other !== fault)
      return fault.code
    }
    return undefined
  }

  #write(
    path: string,
    inode: MemoryFile,
    { position, bytes, durable }: { position: number; bytes: Uint8Array; durable: boolean | undefined },
  ): void {
    const growthBytes = Math.max(0, position + bytes.length - inode.length)
    const freeBytes =
      this.capacity === Number.POSITIVE_INFINITY ? growthBytes : Math.max(0, this.capacity - this.usedBytes)
    if (growthBytes > freeBytes) {
      inode.write(position, bytes.subarray(0, Math.max(0, bytes.length - (growthBytes - freeBytes))))
      throw diskError('ENOSPC', 'write', path)
    }
    const writePosition =
      this.#misdirectedWrite === undefined ? position : this.#misdirectedPosition(path, { position, bytes })
    inode.write(writePosition, bytes)
    if (durable !== true) return
    this.#failSync('write', path, inode)
    if (this.#syncs) inode.syncRange(writePosition, bytes.length)
  }

  #misdirectedPosition(path: string, { position, bytes }: { position: number; bytes: Uint8Array }): number {
    if (isAllZeros(bytes)) return position
    if (this.#misdirectedWrite?.path === path && this.#misdirectedWrite.state === 'fresh')
      this.#misdirectedWrite = undefined
    if (
      this.#misdirectedWrite?.state !== 'ordered' ||
      position === 0 ||
      !path.includes(this.#misdirectedWrite.path)
    )
      return position
    this.#misdirectedWrite = { path, state: 'fresh' }
    return Math.floor((this.#random() * position) / 512) * 512
  }

  #failSync(call: DiskCall, path: string, inode: MemoryFile): void {
    const failureCode = this.#takeFailureCode('sync', path)
    if (failureCode === undefined) return
    inode.failSync()
    throw diskError(failureCode, call, path)
  }

  /**
   * Tears a write that a crash or an error has interrupted: a random prefix of its bytes reaches the cache.
   */
  #tearWrite(inode: MemoryFile, position: number, bytes: Uint8Array): void {
    const writtenBytes = this.#random() < 0.3 ? bytes.length : Math.floor(this.#random() * (bytes.length + 1))
    inode.write(position, bytes.subarray(0, writtenBytes))
  }

  #restart(): void {
    this.#restartCount += 1
    for (const tearWrite of this.#tornWriteCallbacks) if (this.#random() < 0.5) tearWrite()
    this.#tornWriteCallbacks.clear()
    this.#isStopped = false
    this.#stopAtCall = Number.POSITIVE_INFINITY
    this.#scheduledFailures = []
    this.#hangs = []
    this.#misdirectedWrite = undefined
  }

  #changeEntries(call: DiskCall, change: DirectoryEntryChange): void {
    for (const { path } of change.slice(0, 2)) this.#expectDirectory(dirname(path), call)
    applyEntryChange(this.#inodeByPath, change)
    this.#unsyncedEntryChanges.push(change)
  }

  #expectDirectory(path: string, call: DiskCall): void {
    if (this.#inodeByPath.get(path)?.type !== 'directory') throw diskError('ENOENT', call, path)
  }

  #pathsBelow(directory: string): string[] {
    return [...this.#inodeByPath.keys()].filter((path) => path.startsWith(`${directory}${sep}`))
  }

  #fileAt(path: string): MemoryFile {
    const inode = this.#inodeByPath.get(path)
    if (inode?.type !== 'file') throw diskError('ENOENT', 'open', path)
    return inode
  }

  #allFiles(): MemoryFile[] {
    const inodes = new Set([...this.#inodeByPath.values(), ...this.#durableInodeByPath.values()])
    return [...inodes].filter((inode) => inode.type === 'file')
  }
}

/** Copies all files. Hard links to one file still share one copy, and directories stay the same objects. */
function copyOf(inodeByPath: DiskImage): Map<string, Inode> {
  const copyByInode = new Map(
    [...inodeByPath.values()].map((inode) => [inode, inode.type === 'file' ? inode.copy() : inode]),
  )
  return new Map([...inodeByPath].map(([path, inode]) => [path, copyByInode.get(inode) ?? inode]))
}

function applyEntryChange(inodeByPath: Map<string, Inode>, change: DirectoryEntryChange): void {
  for (const { path, inode } of change) {
    if (inode === undefined) inodeByPath.delete(path)
    else inodeByPath.set(path, inode)
  }
}

/**
 * Whether the first argument is the rename of a directory, and `change` affects a path inside that directory.
 */
function renamesAncestorOf([from, to]: DirectoryEntryChange, change: DirectoryEntryChange): boolean {
  if (from === undefined || from.inode !== undefined || to?.inode?.type !== 'directory') return false
  return change.some(({ path }) => path.startsWith(`${from.path}${sep}`))
}

function diskError(failureCode: string, call: DiskCall, path: string): Error {
  return Object.assign(new Error(`${failureCode}: ${call} ${path}`), { code: failureCode })
}

/** Returns a seeded generator of numbers from 0 to 1 (mulberry32). */
export function seeded(seed: number): () => number {
  return new Random(seed).next
}

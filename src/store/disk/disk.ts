// The interface to the disk: the few calls whose failure and order matter, so that a simulator can implement them too.
//
// It promises only this. Bytes survive a loss of power once a sync of their file has resolved. A name that was created, renamed or removed
// survives once a sync of its directory has resolved. Anything that was not synced may be readable now and still be lost, in any part and
// in any order. Errors are Node's: `code` is ENOSPC, EIO, ENOENT, EEXIST and so on.

/** An open file. Calls may overlap. If two writes overlap on the same bytes, either may win. */
export interface DiskFile {
  /** The size of the file in bytes. */
  size(): Promise<number>
  /** Fills `into` from `position` on, and resolves to the number of bytes read. That is less than asked for only at the end of the file. */
  read(position: number, into: Uint8Array): Promise<number>
  /** The same on the event loop, for bytes that are probably in memory. Throws where `read` rejects. */
  readNow(position: number, into: Uint8Array): number
  /**
   * Writes all of `bytes` at `position`. A gap before it reads as zeros. A rejected write may have written any part of the bytes. Do not
   * change the bytes before it settles.
   */
  write(position: number, bytes: Uint8Array): Promise<void>
  /**
   * Makes everything durable that was written before the call. After a rejection it is unknown what is durable, and
   * another sync proves nothing about it. So the bytes must be written again elsewhere.
   */
  sync(): Promise<void>
  close(): Promise<void>
}

/** How to open a file. `create` makes a new file, and rejects with EEXIST if the name exists. */
export type FileAccess = {
  readonly access: 'read' | 'write' | 'create'
  /** Every write is synced before it resolves. This does not sync writes made through another handle. */
  readonly durable?: boolean
  /**
   * Reads the disk itself, not the cache of the operating system, if that is possible. Each read must fill memory from `pageMemory`, and
   * begin at a multiple of the size of that memory.
   */
  readonly isUncached?: boolean
}

export interface Disk {
  /** The names in a directory, in any order. */
  list(directory: string): Promise<readonly string[]>
  /** Creates a directory if it does not exist. Its parent must exist. */
  makeDirectory(directory: string): Promise<void>
  open(path: string, how: FileAccess): Promise<DiskFile>
  /** Renames a file, or a directory with its content, in one step. Replaces a file with the name `to`. */
  rename(from: string, to: string): Promise<void>
  /** Gives a file a second name, or copies it if the file system cannot. So later writes may or may not show under `to`. */
  link(from: string, to: string): Promise<void>
  /** Removes a file. */
  remove(path: string): Promise<void>
  /** Removes a directory and its content, in any order, if it exists. */
  removeDirectory(directory: string): Promise<void>
  /** Makes the names in this directory durable: all that were created, renamed and removed before the call. */
  syncDirectory(directory: string): Promise<void>
}

/** Opens a file, and closes it again when `use` has ended. */
export async function withFile<T>(
  disk: Disk,
  path: string,
  how: FileAccess,
  use: (file: DiskFile) => Promise<T>,
): Promise<T> {
  const file = await disk.open(path, how)
  try {
    return await use(file)
  } finally {
    await file.close()
  }
}

/** For `catch`: turns the error of a missing file or directory into undefined, and throws any other. */
export function ignoreMissing(error: unknown): undefined {
  if (!hasCode(error, 'ENOENT')) throw error
}

/** The part of the type that is used here. Only the library for browsers has the whole type. */
declare const WebAssembly: {
  readonly Memory: new (size: {
    readonly initial: number
    readonly maximum: number
  }) => {
    readonly buffer: ArrayBuffer
  }
}

/** Memory for reads of a file that was opened uncached: `pages` times 64 KiB, aligned to the pages of the machine. */
export function pageMemory(pages: number): Uint8Array {
  // This is the only memory in JavaScript that is certain to be aligned.
  return new Uint8Array(new WebAssembly.Memory({ initial: pages, maximum: pages }).buffer)
}

/** Whether an operation failed with one of Node's system error codes, such as `ENOENT`. */
export function hasCode(error: unknown, code: string): boolean {
  return error instanceof Error && 'code' in error && error.code === code
}

/** Whether an operation failed because the disk is full, or the user's quota is used up. */
export function isFull(error: unknown): boolean {
  return hasCode(error, 'ENOSPC') || hasCode(error, 'EDQUOT')
}

/** Whether the process or the system had no file descriptor left. LevelDB says so only in words. */
export function isOutOfDescriptors(error: unknown): boolean {
  if (!(error instanceof Error)) return false
  if (hasCode(error, 'EMFILE') || hasCode(error, 'ENFILE')) return true
  return (
    /Too many open files|No file descriptors available/.test(error.message) || isOutOfDescriptors(error.cause)
  )
}

/**
 * Whether the disk has a file but cannot read its content: a sector is lost (EIO, ENODATA), or a file system with checksums found damage
 * (EBADMSG, EUCLEAN, for which Node has no names).
 */
export function isUnreadable(error: unknown): boolean {
  if (hasCode(error, 'EIO') || hasCode(error, 'ENODATA')) return true
  return error instanceof Error && 'errno' in error && (error.errno === -74 || error.errno === -117)
}

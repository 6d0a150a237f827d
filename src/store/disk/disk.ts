// The interface to the disk. It has only the few calls whose failures and ordering matter, so that the
// simulator can implement it too.
//
// The interface gives only these guarantees:
// - Bytes survive a power loss once a sync of their file has resolved.
// - The creation, renaming or removal of a file survives a power loss once a sync of its directory has
//   resolved.
// - Data that was not synced may be readable now and still be lost later, in any part and in any order.
//
// Errors are Node's system errors: `code` is ENOSPC, EIO, ENOENT, EEXIST and so on.

import { constants } from 'node:os'

/**
 * An open file. Calls may run concurrently. If two concurrent writes cover the same bytes, either may win.
 */
export interface DiskFile {
  /** The size of the file in bytes. */
  size(): Promise<number>
  /**
   * Reads the file from `position` into the buffer, and resolves to the number of bytes read. The read is
   * short only at the end of the file.
   */
  read(position: number, into: Uint8Array): Promise<number>
  /** Like `read`, but blocks the event loop. Use it for bytes that are probably in the page cache. */
  readBlocking(position: number, into: Uint8Array): number
  /**
   * Writes all of `bytes` at `position`. A gap before `position` reads as zeros. A failed write may have
   * written any part of the bytes. The caller must not change the bytes before the promise settles.
   */
  write(position: number, bytes: Uint8Array): Promise<void>
  /**
   * Makes all earlier writes durable. After a failed sync it is unknown which bytes are durable, and a second
   * sync proves nothing about them. The caller must then write the bytes again, to another file.
   */
  sync(): Promise<void>
  close(): Promise<void>
  /** Call this while `path` names this file. A disk that no other program can change needs no such check. */
  trackPath?(path: string): Promise<TrackedPath>
}

/**
 * Two ways to ask whether the path of an open file now names another file, or none. Any other failure of the
 * disk counts as false.
 */
export type TrackedPath = {
  readonly isGone: () => Promise<boolean>
  readonly isGoneBlocking: () => boolean
}

/** How to open a file. `create` makes a new file, and rejects with EEXIST if the name exists. */
export type FileAccess = {
  readonly access: 'read' | 'write' | 'create'
  /** Every write is synced before it resolves. This does not sync writes made through another handle. */
  readonly durable?: boolean
  /**
   * Bypasses the page cache (O_DIRECT) where the system supports that. Each read must use a buffer from
   * `allocatePageAligned`, and must start at a multiple of that buffer's size.
   */
  readonly isUncached?: boolean
}

export interface Disk {
  /** The names in a directory, in any order. */
  list(directory: string): Promise<readonly string[]>
  /** Creates a directory if it does not exist. Its parent must exist. */
  makeDirectory(directory: string): Promise<void>
  open(path: string, options: FileAccess): Promise<DiskFile>
  /** Atomically renames a file or a directory. An existing file with the name `to` is replaced. */
  rename(from: string, to: string): Promise<void>
  /**
   * Creates a hard link, or copies the file if the file system has no hard links. So later writes to `from`
   * may or may not be visible in `to`.
   */
  link(from: string, to: string): Promise<void>
  remove(path: string): Promise<void>
  /** Removes a directory and its content, in any order, if it exists. */
  removeDirectory(directory: string): Promise<void>
  /** Makes all earlier creations, renames and removals in this directory durable. */
  syncDirectory(directory: string): Promise<void>
}

/** Opens a file, calls `use` with it, and closes the file when `use` has settled. */
export async function withFile<T>(
  disk: Disk,
  path: string,
  options: FileAccess,
  use: (file: DiskFile) => Promise<T>,
): Promise<T> {
  const file = await disk.open(path, options)
  try {
    return await use(file)
  } finally {
    await file.close()
  }
}

/**
 * A `catch` handler that returns undefined if a file or directory is missing, and rethrows any other error.
 */
export function ignoreMissing(error: unknown): undefined {
  if (!hasCode(error, 'ENOENT')) throw error
}

/**
 * Declares the part of `WebAssembly` that `allocatePageAligned` uses, because only TypeScript's DOM library
 * has the type.
 */
declare const WebAssembly: {
  readonly Memory: new (size: {
    readonly initial: number
    readonly maximum: number
  }) => {
    readonly buffer: ArrayBuffer
  }
}

/** Allocates a page-aligned buffer of `pages` times 64 KiB, as reads with `isUncached` require. */
export function allocatePageAligned(pages: number): Uint8Array {
  // WebAssembly memory is the only memory in JavaScript that is guaranteed to be page-aligned.
  return new Uint8Array(new WebAssembly.Memory({ initial: pages, maximum: pages }).buffer)
}

/** Whether an operation failed with one of Node's system error codes, such as `ENOENT`. */
export function hasCode(error: unknown, code: string): boolean {
  return error instanceof Error && 'code' in error && error.code === code
}

/** Whether an operation failed because the disk is full, or the user's quota is used up. */
export function isDiskFull(error: unknown): boolean {
  if (hasCode(error, 'ENOSPC') || hasCode(error, 'EDQUOT')) return true
  // Node has only a number for EDQUOT, and calls it an unknown system error.
  return error instanceof Error && 'errno' in error && error.errno === -constants.errno.EDQUOT
}

/**
 * Whether the process or the system has run out of file descriptors. LevelDB reports that only in the text of
 * its error.
 */
export function isOutOfDescriptors(error: unknown): boolean {
  if (!(error instanceof Error)) return false
  if (hasCode(error, 'EMFILE') || hasCode(error, 'ENFILE')) return true
  return (
    /Too many open files|No file descriptors available/.test(error.message) || isOutOfDescriptors(error.cause)
  )
}

/**
 * Whether a file exists but the disk cannot read its content. Either a sector is lost (EIO, ENODATA), or a
 * file system with checksums has found corruption (EBADMSG and EUCLEAN, for which Node has only numbers).
 */
export function isUnreadable(error: unknown): boolean {
  if (hasCode(error, 'EIO') || hasCode(error, 'ENODATA')) return true
  return error instanceof Error && 'errno' in error && (error.errno === -74 || error.errno === -117)
}

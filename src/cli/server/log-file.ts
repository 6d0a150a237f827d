// Writes the file `node.log` asynchronously, and rotates it by size so that it cannot fill the data disk.

import { once } from 'node:events'
import { lstat, open, rename } from 'node:fs/promises'
import { destination } from 'pino'
import { messageOf } from '../../protocol/errors.ts'
import { Mutex } from '../../runtime/mutex.ts'

const defaultMaxBytes = 64 * 1024 * 1024

type LogFileOptions = {
  /** The size at which the file is rotated, in bytes. */
  readonly maxBytes?: number | undefined
  /**
   * Logs a failed rotation or reopening. The log can still be written then, because the old file stays open.
   */
  readonly logError: (error: unknown, message: string) => void
}

type OpenFile = { readonly stream: ReturnType<typeof destination>; fileSizeBytes: number }

export class LogFile {
  readonly #path: string
  readonly #maxBytes: number
  readonly #logError: LogFileOptions['logError']
  #file: OpenFile
  #hasReportedWriteError = false
  #isRotating = false
  /**
   * Keeps a rotation and a reopening from overlapping. Otherwise the reopening could open `node.log` just
   * before the rotation renames it, and the log would continue in the renamed file.
   */
  readonly #mutex = new Mutex()

  private constructor(
    path: string,
    file: OpenFile,
    { maxBytes = defaultMaxBytes, logError }: LogFileOptions,
  ) {
    this.#path = path
    this.#maxBytes = maxBytes
    this.#logError = logError
    this.#file = file
    file.stream.on('error', this.#reportWriteError)
  }

  /** Opens the log file for appending. Rejects with a message for the user. */
  static async open(path: string, options: LogFileOptions): Promise<LogFile> {
    return new LogFile(path, await openFile(path), options)
  }

  write(line: string): void {
    this.#file.stream.write(line)
    this.#file.fileSizeBytes += Buffer.byteLength(line)
    if (this.#file.fileSizeBytes < this.#maxBytes || this.#isRotating) return
    this.#isRotating = true
    void this.#mutex.run(() => this.#rotate())
  }

  /** Writes the buffered lines synchronously. Call it when the process exits. */
  flush(): void {
    try {
      this.#file.stream.flushSync()
    } catch (error) {
      this.#reportWriteError(error)
    }
  }

  /**
   * Continues in a new file, after logrotate has moved the old file. If no new file can be opened, it logs
   * the error and continues in the old file.
   */
  reopen(): Promise<void> {
    return this.#mutex.run(() => this.#reopen())
  }

  async #reopen(): Promise<void> {
    try {
      const newFile = await openFile(this.#path)
      newFile.stream.on('error', this.#reportWriteError)
      this.#file.stream.end()
      this.#file = newFile
      this.#hasReportedWriteError = false
    } catch (error) {
      this.#logError(error, 'cannot reopen the log: continuing in the old file')
    }
  }

  async #rotate(): Promise<void> {
    // Reset the byte count before rotating. If the rotation fails, the next attempt then comes after another
    // `maxBytes`, and not with every line.
    this.#file.fileSizeBytes = 0
    try {
      const stats = await lstat(this.#path)
      // Rotate only a regular file. If `node.log` is a symbolic link, the operator manages the log at the
      // link's target.
      if (!stats.isFile()) return
      // The old file is named `node.log.old`, because logrotate may already use the name `node.log.1`.
      await rename(this.#path, `${this.#path}.old`)
      await this.#reopen()
    } catch (error) {
      this.#logError(error, 'cannot rotate the log: continuing in the old file')
    } finally {
      this.#isRotating = false
    }
  }

  /**
   * Reports the first write error on standard error. A full disk must not stop the node, but the operator
   * must learn that lines are missing.
   */
  readonly #reportWriteError = (error: unknown): void => {
    if (!this.#hasReportedWriteError)
      process.stderr.write(`The log ${this.#path} cannot be written: ${messageOf(error)}\n`)
    this.#hasReportedWriteError = true
  }
}

async function openFile(path: string): Promise<OpenFile> {
  let fileSizeBytes: number
  try {
    // Check that the file can be opened before giving its path to pino. If pino fails to open a file, it
    // throws later, when the process exits.
    await using file = await open(path, 'a')
    fileSizeBytes = (await file.stat()).size
  } catch (cause) {
    throw new Error(`The log ${path} cannot be opened: ${messageOf(cause)}`, { cause })
  }
  // Write asynchronously, because a hanging disk must not block the node.
  const stream = destination({ dest: path, append: true, sync: false })
  await once(stream, 'ready')
  return { stream, fileSizeBytes }
}

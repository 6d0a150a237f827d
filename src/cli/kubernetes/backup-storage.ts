// The two kinds of storage for scheduled backups: a local directory, and an rclone remote.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdir, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { buffer, text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { hasCode } from '../../store/disk/disk.ts'
import { type ConnectionOptions, findConnection } from '../client/connection.ts'
import { runTransfer } from '../client/streamed-requests.ts'
import { type Input, openInput } from '../input.ts'
import { partialPath } from '../output.ts'
import { keysText, type ProgressBar } from '../progress-bar.ts'
import { backup } from '../transfer/backup.ts'
import { verifyBackup } from '../transfer/verify-backup.ts'

export type BackupStorage = {
  /** Lists the files in the directory `path`. Returns undefined if `path` is a file. */
  listFileNames(path: string): Promise<readonly string[] | undefined>
  pathOf(path: string, name: string): string
  /** Takes a backup of the cluster. The file gets the name `path` only after it has been verified. */
  write(path: string, options: ConnectionOptions, progress: ProgressBar): Promise<void>
  open(path: string): Promise<Input>
  remove(path: string): Promise<void>
}

export const directoryStorage: BackupStorage = {
  listFileNames: async (path) => ((await stat(path)).isDirectory() ? readdir(path) : undefined),
  pathOf: join,
  write: backup,
  open: openInput,
  remove: rm,
}

export const rcloneStorage: BackupStorage = {
  async listFileNames(path) {
    const listing = await text(runRclone(['lsf', '--files-only'], [path]))
    const names = listing.split('\n').filter((name) => name !== '')
    // Detect that `path` is a file and not a directory. rclone lists a file like a directory whose only entry
    // has the file's own name.
    return names.length === 1 && path.split(/[:/]/).at(-1) === names[0] ? undefined : names
  },
  pathOf: (path, name) => (/[:/]$/.test(path) ? path + name : `${path}/${name}`),
  async write(path, options, progress) {
    const connection = await findConnection(options, process.env)
    // Upload under a temporary name, and rename the file only after reading it back. If the backup stream
    // breaks, rclone takes that for the stream's end, and stores an incomplete file.
    const temporaryPath = partialPath(path)
    await runTransfer(connection, {
      path: '/v1/backup',
      receive: (chunks) => buffer(runRclone(['rcat'], [temporaryPath], chunks)),
      canRestart: true,
      progress,
    })
    const { header, keys, digest } = await verifyBackup(runRclone(['cat'], [temporaryPath]), {
      verb: 'read back',
      progress,
    })
    await buffer(runRclone(['moveto'], [temporaryPath, path]))
    process.stdout.write(`${keysText(keys)} as of revision ${header.revision}, digest ${digest}\n`)
  },
  open: async (path) => ({ path, regularFileStats: undefined, read: () => runRclone(['cat'], [path]) }),
  async remove(path) {
    await buffer(runRclone(['deletefile'], [path]))
  },
}

/**
 * Runs rclone, and yields its output. Its error messages go to this process's standard error. Throws if
 * rclone or `input` fails.
 */
async function* runRclone(
  command: readonly string[],
  paths: readonly string[],
  input: AsyncIterable<Uint8Array> | readonly [] = [],
): AsyncGenerator<Buffer> {
  const { TRIVET_TOKEN: _, ...env } = process.env
  const child = spawn('rclone', [...command, '--quiet', '--', ...paths], {
    env,
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  await once(child, 'spawn').catch((cause: unknown) => {
    throw hasCode(cause, 'ENOENT') ? new Error('rclone is not on the PATH: install it.', { cause }) : cause
  })
  const childClosed = once(child, 'close')
  // Keep an error from writing rclone's input for later, and throw it only if rclone succeeds. If rclone
  // fails, the write fails too, but rclone's own failure is the real cause.
  const inputWritten = Promise.allSettled([pipeline(input, child.stdin)])
  try {
    yield* child.stdout
    const [status, signal] = await childClosed
    if (status !== 0)
      throw new Error(
        `rclone ${command[0]} ${paths[0]} ended with ${signal ?? `status ${status}`}: see its messages above.`,
      )
    const [inputResult] = await inputWritten
    if (inputResult.status === 'rejected' && Symbol.asyncIterator in input) throw inputResult.reason
  } finally {
    child.kill()
  }
}

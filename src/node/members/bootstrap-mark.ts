// The mark that a cluster has run. It lies outside the data directories, because nodes that have all lost
// their data cannot otherwise tell that from a first start (`safety.md`, rule 10).

import { open, stat } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import type { Logger } from 'pino'
import { messageOf } from '../../protocol/errors.ts'
import { hasCode, ignoreMissing } from '../../store/disk/disk.ts'
import { realDisk } from '../../store/disk/real-disk.ts'
import type { MarkPlace } from '../diagnosis/facts.ts'

export type BootstrapMark = {
  /** Undefined if the node has no place for a mark. */
  readonly place: MarkPlace | undefined
  /** Rejects if that is unknown, with a sentence for the operator. */
  exists(): Promise<boolean>
  /** Never rejects, because a node serves without a mark. A failure is logged once. */
  write(logger: Pick<Logger, 'warn'>): Promise<void>
}

export const markSuffix = '.bootstrapped'

const variable = 'TRIVET_BOOTSTRAP_MARK'

const content =
  'This cluster has run. While this file exists, nodes without data begin no new, empty cluster.\n'

/** Returns the mark that the environment names, or else the mark beside the configuration file. */
export async function fileMarkOf(
  configPath: string,
  env: Readonly<Record<string, string | undefined>>,
): Promise<BootstrapMark> {
  const namedPath = env[variable]
  if (namedPath) return fileMark(resolve(namedPath))
  // A name such as /dev/stdin can lead to a regular file, but stands for another file in each process.
  const isFile = !/^\/(dev\/(stdin|fd\/)|proc\/)/.test(resolve(configPath))
  if (isFile && (await stat(configPath).catch(() => undefined))?.isFile())
    return fileMark(resolve(configPath) + markSuffix)
  return {
    place: undefined,
    exists: async () => false,
    write: async (logger) => logger.warn(unprotectedWarning('the configuration is not a file')),
  }
}

function fileMark(path: string): BootstrapMark {
  const exists = async () => (await stat(path).catch(ignoreMissing)) !== undefined
  const create = async () => {
    await using file = await open(path, 'wx')
    await file.writeFile(content)
    await file.sync()
    await realDisk.syncDirectory(dirname(path))
  }
  return {
    place: { type: 'file', path },
    exists,
    write: (logger) =>
      create().catch((error: unknown) => {
        if (!hasCode(error, 'EEXIST')) logger.warn(unprotectedWarning(messageOf(error)))
      }),
  }
}

function unprotectedWarning(reason: string): string {
  return `This node cannot leave the mark that keeps emptied nodes from beginning a new cluster (${reason}): set ${variable} to a writable path that outlasts the data directory.`
}

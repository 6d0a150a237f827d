// Records in the data directory how the node was last started. `trivet recover` needs this record because it
// has no configuration file, but must contact the current nodes, which an old copy of the data may not know.

import { readFile, writeFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import type { ClusterConfig } from '../../node/config/config.ts'
import type { Host } from '../../node/config/settings.ts'
import { hasCode } from '../../store/engine/failure.ts'

export type LaunchRecord = {
  readonly host: Host
  /** The nodes of the configuration file. */
  readonly nodes: readonly { readonly id: string; readonly http: string }[]
}

type LaunchDetails = {
  readonly config: ClusterConfig
  /** Whether the configuration came from a regular file, and not from a pipe. */
  readonly isConfigRegularFile: boolean
  /** Whether the data directory is the one that the configuration file names. */
  readonly usesConfiguredDataDirectory: boolean
  readonly statefulSet: string | undefined
}

export function launchRecordOf({ config, isConfigRegularFile, usesConfiguredDataDirectory, statefulSet }: LaunchDetails): LaunchRecord {
  // systemd sets both environment variables when it runs the unit deploy/trivet.service.
  const isSystemdService = process.env['INVOCATION_ID'] !== undefined && process.env['USER'] === 'trivet'
  const dataDirectoryByNode = Object.fromEntries(config.nodes.map(({ id, data }) => [id, resolve(data)]))
  return {
    host: {
      type: statefulSet !== undefined ? 'kubernetes' : isSystemdService ? 'systemd' : 'shell',
      config: isConfigRegularFile ? resolve(config.path) : undefined,
      directories: usesConfiguredDataDirectory ? dataDirectoryByNode : undefined,
    },
    nodes: config.nodes.map(({ id, http }) => ({ id, http })),
  }
}

export async function writeLaunchRecord(data: string, record: LaunchRecord): Promise<void> {
  await writeFile(launchRecordPath(data), `${JSON.stringify(record)}\n`)
}

/**
 * Reads the launch record. Returns undefined if no node of this release has used the directory, or if a crash
 * has truncated the file.
 */
export async function readLaunchRecord(data: string): Promise<LaunchRecord | undefined> {
  try {
    return JSON.parse(await readFile(launchRecordPath(data), 'utf8'))
  } catch (error) {
    if (error instanceof SyntaxError || hasCode(error, 'ENOENT')) return undefined
    throw error
  }
}

function launchRecordPath(data: string): string {
  return join(data, 'launch.json')
}

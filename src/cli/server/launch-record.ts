// Records in the data directory how the node was last started, including the nodes of its configuration file.
// `trivet recover` reads this record to find the other nodes, because it gets no configuration file. The
// member list in the data is not enough, because an old copy of the data lacks the newer nodes.

import { readFile, writeFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import type { ClusterConfig } from '../../node/config/config.ts'
import type { HostEnvironment } from '../../node/config/settings.ts'
import { hasCode } from '../../store/engine/failure.ts'

export type LaunchRecord = {
  readonly host: HostEnvironment
  /** The nodes of the configuration file. */
  readonly nodes: readonly { readonly id: string; readonly http: string }[]
}

type LaunchDetails = {
  readonly config: ClusterConfig
  /** Whether the data directory is the one that the configuration file names. */
  readonly usesConfiguredDataDirectory: boolean
  readonly statefulSet: string | undefined
}

export function launchRecordOf({
  config,
  usesConfiguredDataDirectory,
  statefulSet,
}: LaunchDetails): LaunchRecord {
  // Detect that systemd runs this node from the unit deploy/trivet.service. systemd sets `INVOCATION_ID` for
  // every service, and that unit has the user `trivet`.
  const isSystemdService = process.env['INVOCATION_ID'] !== undefined && process.env['USER'] === 'trivet'
  const dataDirectoryByNode = Object.fromEntries(config.nodes.map(({ id, data }) => [id, resolve(data)]))
  return {
    host: {
      type: statefulSet !== undefined ? 'kubernetes' : isSystemdService ? 'systemd' : 'shell',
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

// Keeps a container's node from storing its data beside the volume that was mounted for it. The image sets
// `TRIVET_DATA`, which overrides the directory in `cluster.yml`.

import { existsSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'

type Paths = {
  /** The directory that `TRIVET_DATA` names. */
  readonly data: string
  /** The directory that the configuration file names. */
  readonly namedData: string
  readonly configPath: string
}

/** Rejects if a new `data` is on the root file system, which ends with a container, while `namedData` is on another. */
export async function refuseMissedVolume({ data, namedData, configPath }: Paths): Promise<void> {
  // A node that has run there must come back after an upgrade, and a volume mounted there would hide its data.
  if (existsSync(join(data, 'log'))) return
  const [root, used, named, ofConfig] = await Promise.all(
    ['/', data, namedData, dirname(configPath)].map(deviceOf),
  )
  // The default directory lies beside the file, so it may be on another file system without being meant.
  const isVolume = named !== root && (named !== ofConfig || existsSync(namedData))
  if (used === root && isVolume)
    throw new Error(
      `TRIVET_DATA puts the data in ${resolve(data)}, and not on the volume of ${namedData}, which ${configPath} names: mount the volume at the first path, or choose a path with --data.`,
    )
}

/** The file system that has the path, or that would have it. */
async function deviceOf(path: string): Promise<number> {
  let existingPath = resolve(path)
  while (!existsSync(existingPath) && existingPath !== dirname(existingPath))
    existingPath = dirname(existingPath)
  return (await stat(existingPath)).dev
}

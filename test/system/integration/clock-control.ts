// Sets the clocks of a real node, which runs with `false-clocks.ts`.

import { existsSync } from 'node:fs'
import { rename, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { eventually } from '../../../src/testing/eventually.ts'
import type { ProcessCluster } from '../../support/process-cluster.ts'

/** How far the node's readings are ahead of the machine's, in milliseconds. */
type Ahead = { readonly uptime: number; readonly wall: number }

/** The flag for Node that starts a node with these readings. */
export function falseClocksFlag(ahead: Ahead): string {
  return `--import=${new URL(`false-clocks.ts?uptime=${ahead.uptime}&wall=${ahead.wall}`, import.meta.url)}`
}

/** Changes the readings of a cluster's only node, and resolves when the node has them. */
export async function setFalseClocks(cluster: ProcessCluster, ahead: Ahead): Promise<void> {
  const file = join(dirname(cluster.configPath), 'clocks.json')
  await writeFile(`${file}.new`, JSON.stringify(ahead))
  await rename(`${file}.new`, file)
  await eventually('the node to read its clocks', () => !existsSync(file))
}

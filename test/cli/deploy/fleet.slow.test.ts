// Tests how `trivet deploy` waits for a node, on a machine whose answers are scripted.

import { expect, it } from 'vitest'
import { Fleet } from '../../../src/cli/deploy/fleet.ts'
import type { Shell } from '../../../src/cli/deploy/ssh.ts'
import { situationWith } from './situations.ts'

/** Waits for a node that reports these bytes in turn, and then has opened its data. Returns the rest. */
async function untilListening(bytes: number[]): Promise<readonly number[]> {
  const { directory, machines } = situationWith({})
  const run: Shell['run'] = async (...calls) => {
    if (calls[0]?.[0] !== 'run_javascript') return 'ActiveState=active\nInvocationID=1'
    const progress = bytes.length === 0 ? undefined : { step: 'opening', bytes: bytes.shift() }
    return JSON.stringify([{ status: 503, body: JSON.stringify({ detail: 'It is checking.', progress }) }])
  }
  // The timeout is shorter than the pause between two polls.
  using fleet = new Fleet({ ...directory, nodes: [], unknownNodes: [] }, 450, () => {})
  fleet.shellOf = () => ({ run }) as Shell
  await fleet.until('listening', machines.slice(0, 1))
  return bytes
}

it.concurrent('waits beyond its timeout while a node reads its data', async () => {
  expect(await untilListening([1, 2])).toEqual([])
})

it.concurrent('gives up on a node that has stopped reading', async () => {
  await expect(untilListening([1, 1])).rejects.toThrow('n1 is not listening after 0.45 s. It is checking.')
})

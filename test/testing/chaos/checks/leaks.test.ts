// Tests what the leak check of a chaos run reports for an idle node.

import { expect, it } from 'vitest'
import { leaksIn, type NodeResources } from '../../../../src/testing/chaos/checks/leaks.ts'

function holdings({
  checkpoints = [] as string[],
  more = [] as string[],
  inUse = 0,
  sent = 0,
  bodies = 0,
}): NodeResources {
  const metrics = [
    `trivet_frozen_states ${inUse}`,
    `trivet_snapshot_sent_bytes_total ${sent}`,
    `trivet_queue_size{queue="bodies",unit="bytes",peer=""} ${bodies}`,
    'trivet_queue_size{queue="connections",unit="requests",peer=""} 3',
  ]
  return {
    checkpointDirectories: checkpoints,
    descriptorTargets: ['socket:[1]', 'pipe:[2]', '/n1/log/1', ...more],
    metricsText: metrics.join('\n'),
  }
}

it.each([
  [{ checkpoints: ['state-0/frozen/1'] }, '1 checkpoints'],
  [{ inUse: 2, sent: 9 }, '2 checkpoints'],
  [{ more: ['/n1/state-0/000001.values (deleted)'] }, 'deleted files'],
  [{ more: ['/n1/log/1', '/n1/log/1'] }, '3 descriptors of /n1/log/1'],
  [{ more: ['socket:[7]'] }, '1 more unused sockets'],
  [{ more: Array(5).fill('anon_inode:[eventfd]') }, '5 more unused other descriptors'],
  [{ bodies: 17 }, '17 bytes of the budget "bodies"'],
  [{ bodies: -17 }, '-17 bytes'],
])(
  "the chaos test's leak check reports an idle node that still holds database checkpoints, file descriptors or reserved memory: %j",
  (held, text) => {
    expect(leaksIn(holdings(held), holdings({}))).toEqual([expect.stringContaining(text)])
  },
)

it("the chaos test's leak check does not report a newly opened file, or the checkpoint of a snapshot that the node has sent", () => {
  const held = holdings({ checkpoints: ['state-0/frozen/1'], sent: 9, more: ['/n1/log/2'] })
  expect(leaksIn(held, holdings({}))).toEqual([])
})

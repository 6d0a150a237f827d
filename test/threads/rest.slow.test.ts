// The contract of REST over a node on another thread.

import { describeRest } from '../api/contract.ts'
import { MemoryNode } from '../api/memory-node.ts'

describeRest('a node on another thread', async (founding) => {
  const node = await MemoryNode.start(founding)
  return { node, close: () => node.close() }
})

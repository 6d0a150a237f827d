// Runs the REST contract against the fake node, without client threads.

import { FakeNode } from '../../support/fake-node.ts'
import { describeRest } from './contract.ts'

describeRest(
  'a fake node',
  async (bootstrapRecord) => {
    const node = await FakeNode.start(bootstrapRecord)
    return { node, close: () => node.close() }
  },
  { threads: 0 },
)

// A peer in a separate process, for tests that kill or pause it. It prints its peer id once it listens, and
// acknowledges the messages that it receives.

import { Libp2pTransport } from '../../../src/node/libp2p/libp2p.ts'
import { generatePeerKey } from '../../support/peer-keys.ts'
import { cluster } from '../cluster-ids.ts'

const [, , listen, other, otherAddress] = process.argv
if (listen === undefined || other === undefined || otherAddress === undefined) {
  throw new Error('usage: libp2p-child LISTEN PEER ADDRESS')
}
const key = await generatePeerKey()
const transport = new Libp2pTransport({
  key,
  listen,
  hello: { clusterId: cluster, id: 'child', incarnation: 1 },
})
transport.setPeers([{ peer: other, id: 'parent', addresses: [otherAddress] }])
let appends = 0
await transport.start({
  message: (from, message) => {
    if (message.type !== 'raft') return
    const head = { from: key.peer, to: from, term: 1 }
    const asked = message.message
    if (asked.type === 'heartbeat') {
      transport.send(from, {
        type: 'raft',
        message: { type: 'heartbeatAnswer', ...head, round: asked.round },
      })
    }
    if (asked.type === 'append') {
      appends += 1
      transport.send(from, { type: 'raft', message: { type: 'appended', ...head, matchIndex: appends } })
    }
  },
  partialMessage: () => undefined,
  connected: () => undefined,
  disconnected: () => undefined,
  request: async () => ({ type: 'done' }),
  refused: () => undefined,
  refusedByPeer: () => undefined,
  claimedByOtherCluster: () => undefined,
})
process.stdout.write(`${key.peer}\n`)

// The thread of the relays between nodes. It is not the clients' thread, because a busy client would then delay the nodes.

import { parentPort, workerData } from 'node:worker_threads'
import { shapedPort } from '../../test/node/libp2p/shaped-port.ts'
import type { RelayPorts } from '../systems/engine.ts'

const roundTrip: Int32Array = workerData

const link = {
  get roundTripMs(): number {
    return Atomics.load(roundTrip, 0)
  },
}

parentPort?.on('message', async (ports: RelayPorts) => {
  await shapedPort(ports, link)
  parentPort?.postMessage('listening')
})

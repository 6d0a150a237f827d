// Allocates loopback ports for tests. Each vitest worker has its own range, below the ephemeral ports.

import { randomInt } from 'node:crypto'
import { findPorts } from '../../src/testing/chaos/cluster/local-nodes.ts'

const rangeSize = 1000
/** `freePorts` uses the beginning of the range, and `freshPort` the rest. */
const reusedSize = 900
const worker = Number(process.env['VITEST_POOL_ID'] ?? 1) - 1
const rangeStart = firstTestPort() + worker * rangeSize

/** `fetch` refuses to connect to this port. */
const blockedPort = 10_080

/**
 * The offset of the next port to try. It counts up, because the ports of a killed node look free. It starts
 * at random, so that two concurrent test runs rarely collide.
 */
let next = randomInt(reusedSize)
let nextFresh = randomInt(rangeSize)

/**
 * Finds `count` consecutive ports that are free now, and returns the first. A child process must get its
 * ports from the test: it has the same range, and would find those free that the test has not bound yet.
 */
export function freePorts(count: number): Promise<number> {
  return findPorts(count, () => {
    for (;;) {
      if (next + count > reusedSize) next = 0
      const first = rangeStart + next
      next += count
      if (blockedPort < first || blockedPort >= first + count) return first
    }
  })
}

/**
 * Finds a free port that no client of this process knows. Test files share a process, and a client that one
 * has left open keeps later clients of its address from closing their connections. Repeats after 100 ports.
 */
export function freshPort(): Promise<number> {
  return findPorts(1, () => rangeStart + reusedSize + (nextFresh++ % (rangeSize - reusedSize)))
}

/** The first port of the first worker. It is validated, because `freePorts` would search for ever with NaN. */
function firstTestPort(): number {
  const text = process.env['TRIVET_TEST_PORTS'] ?? '10000'
  const port = Number(text)
  if (Number.isInteger(port) && port >= 1 && port <= 65_535) return port
  throw new Error(`TRIVET_TEST_PORTS must be one port number, such as 10000; got "${text}".`)
}

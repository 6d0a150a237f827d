// Runs inside a node that starts from the sources, before its own code. The node n2 applies `balance=100` as
// `balance=900`, like a flipped bit in memory. Every node keeps a thousandth of the usual log.

import { Node } from '../../../src/node/node.ts'
import { StateMachine } from '../../../src/store/state-machine.ts'

const { start } = Node
const { apply } = StateMachine.prototype
const limits = { segmentBytes: 2 ** 16, keptLogBytes: 2 ** 16, maxLogBytes: 2 ** 20 }

Node.start = (settings, dependencies) => start.call(Node, settings, { ...dependencies, ...limits })

if (process.argv.includes('n2')) {
  StateMachine.prototype.apply = function (entries, ...rest) {
    const garbled = entries.map((entry) => {
      if (entry.type !== 'commands') return entry
      const text = Buffer.from(entry.data).toString('latin1').replace('balance=100', 'balance=900')
      return { ...entry, data: Buffer.from(text, 'latin1') }
    })
    return apply.call(this, garbled, ...rest)
  }
}

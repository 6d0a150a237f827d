// The contract over a real node: real disk, LevelDB, consensus, libp2p and client threads, a cluster of one.

import { describeRest } from './contract.ts'
import { foundOne } from './real-node.ts'

describeRest('a cluster of one', foundOne)

// The parts that a node has from its start, even before it has bootstrapped or joined a cluster.

import type { NodeAddress, NodeSettings } from './config/settings.ts'
import type { NodeContext } from './context.ts'
import type { NodeDependencies } from './dependencies.ts'
import type { ClusterView } from './health/cluster-view.ts'
import type { DeletionDetector } from './health/deletion-detector.ts'
import type { SpaceMonitor } from './health/space-monitor.ts'
import type { Members } from './members/members.ts'
import type { OldMembers } from './members/old-members.ts'
import type { LoadMeter } from './monitoring/load-meter.ts'
import type { Storage } from './storage/storage.ts'
import type { ClusterTime } from './time/cluster-time.ts'
import type { WatchHub } from './watch/watch-hub.ts'

export type NodeParts = Omit<NodeDependencies, 'onFatal'> &
  NodeContext & {
    /** This node's entry in the configuration file. */
    readonly own: NodeAddress
    readonly settings: NodeSettings
    readonly storage: Storage
    readonly members: Members
    readonly oldMembers: OldMembers
    readonly clusterView: ClusterView
    readonly clusterTime: ClusterTime
    readonly spaceMonitor: SpaceMonitor
    readonly deletionDetector: DeletionDetector
    readonly load: LoadMeter
    readonly watchHub: WatchHub
  }

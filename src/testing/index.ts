// `trivet/testing`: temporary clusters with fault injection, for testing applications that use Trivet
// (docs/testing.md).

export { startCluster } from './real-time/start-cluster.ts'
export type {
  Addresses,
  ClientOptions,
  Cluster,
  ClusterOptions,
  FaultKind,
  RunningCluster,
  SimulateOptions,
  SimulationResult,
  StoryEntry,
} from './types.ts'
export { simulate } from './virtual-time/simulate.ts'
export { SimulationError } from './virtual-time/simulation-error.ts'

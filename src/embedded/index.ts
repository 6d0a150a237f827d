// The entry point `trivet/node`: a node to embed in an application.

export { type ClusterConfig, ConfigError, loadConfig } from '../node/config/config.ts'
export type { ClusterStatus, MemberStatus } from '../node/status-api.ts'
export { Node, type NodeOptions, type OpenStoreOptions } from './node.ts'

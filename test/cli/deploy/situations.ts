// Builds the situations that the plan is tested with: a cluster with nothing to do, and differences from it.

import { type Machine, setupOf } from '../../../src/cli/deploy/facts.ts'
import type { NodeHealth } from '../../../src/cli/deploy/health.ts'
import { paths, stamped } from '../../../src/cli/deploy/sent-files.ts'
import type { Situation } from '../../../src/cli/deploy/situation.ts'
import { peerOfSeed } from '../../../src/node/libp2p/peer-key.ts'
import type { ClusterDescription, MemberDescription } from '../../../src/protocol/cluster.ts'
import { commandVersion } from '../../../src/store/model/features.ts'

type ByNode<T> = Readonly<Record<string, Partial<T> | undefined>>

export type Differences = Partial<Pick<Situation, 'wishes'>> & {
  readonly nodes?: number
  /** The nodes of the run, if not all. */
  readonly only?: readonly string[]
  /** Added to the operator's `cluster.yml`. */
  readonly settings?: string
  readonly directory?: Partial<Situation['directory']>
  readonly release?: Partial<Situation['release']>
  /** The key `all` applies to each node. */
  readonly machines?: ByNode<Machine>
  readonly health?: ByNode<NodeHealth>
  readonly members?: ByNode<MemberDescription>
  /** Nodes that reach the others, but not each other. */
  readonly apart?: readonly string[]
  readonly memberCount?: number
  readonly upgrade?: Partial<NonNullable<ClusterDescription['upgrade']>>
}

export const dayMs = 24 * 60 * 60 * 1000
export const certificate = {
  text: 'one',
  validFrom: -dayMs,
  madeAt: -dayMs,
  validTo: 300 * dayMs,
  fitsAddress: true,
  isFromOwnCa: true,
  issuers: [],
}
export const stopped = { invocation: undefined, state: 'silent', view: undefined } as const
export const absent = { role: 'unknown', healthy: false } as const
export const key = { peer: '', text: '' }

export const empty: Partial<Machine> = {
  releases: [],
  release: undefined,
  configText: undefined,
  present: undefined,
  unitText: undefined,
  variables: {},
  hasData: false,
  peer: undefined,
  presentCertificate: undefined,
}

const allNodes = [1, 2, 3, 4, 5].map((n) => ({
  id: `n${n}`,
  http: `https://10.0.0.${n}:7001`,
  p2p: `/ip4/10.0.0.${n}/tcp/7101`,
  peer: peerOfSeed(new Uint8Array(32).fill(n)),
}))

export function configOf(nodes: number): string {
  const entries = allNodes.slice(0, nodes).map(({ id, ...node }) => [id, { ...node, data: id }])
  return `cluster: test
nodes: ${JSON.stringify(Object.fromEntries(entries))}
tls: { cert: tls.crt, key: tls.key }
tokens: [{ name: admin, admin: true, secret: ${'s'.repeat(32)} }]\n`
}

/** n1 leads. */
export function situationWith(differences: Differences): Situation {
  const { nodes = 3, memberCount = nodes, settings = '', wishes = {}, only } = differences
  const of = <T>(byNode: ByNode<T> | undefined, id: string) => ({ ...byNode?.['all'], ...byNode?.[id] })
  const configText = configOf(nodes) + settings
  const release = '1.0.0-0123456789ab'
  const unitText = '[Service]\n'
  const backupUnits = { [paths.backupService]: '[Service]\nType=oneshot\n' }
  const selected = allNodes.slice(0, nodes).filter(({ id }) => only?.includes(id) ?? true)
  const machines = selected.map(({ id, peer, http }): Machine => {
    const wanted = setupOf(configText, id, {})
    if (wanted instanceof Error) throw wanted
    return {
      ...{ id, ssh: `m${id.slice(1)}`, readOnly: false, key: undefined, certificate: undefined },
      ...{ wanted, present: wanted, configText: stamped(configOf(memberCount)), unitText: stamped(unitText) },
      ...{ arch: 'x64', missingPrograms: [], addresses: [new URL(http).hostname] },
      ...{ releases: [release], release, freeBytes: { releases: 1e9, data: 1e9 } },
      ...{ variables: { TRIVET_NODE: id }, data: wanted.own.data, hasData: true, peer, keyPaths: [] },
      ...{ presentCertificate: certificate, suppliedCertificate: undefined },
      ...{ isDisabled: false, isRestartDue: false, backup: 'off', backupVariables: undefined },
      ...{ backupCa: undefined, backupWarning: undefined, backupUnits },
      ...{ nodeVersion: '24.1.0', secret: undefined, laterData: undefined, mark: undefined },
      ...{ hasStaleVariables: false, reloadError: undefined },
      ...of(differences.machines, id),
    }
  })
  const healthOf = (id: string): NodeHealth => ({
    invocation: 'first',
    state: 'ready',
    view: {
      ...{ cluster: 'test', id: 'test', leader: 'n1', term: 2, revision: 0 },
      upgrade: {
        commandVersion,
        wayBack: 'closed',
        holders: [],
        withSetting: [],
        newKeys: [],
        ...differences.upgrade,
      },
      members: allNodes.slice(0, memberCount).map((node) => ({
        ...node,
        ...{
          role: 'follower',
          voter: true,
          healthy: true,
          alarms: [],
          version: '1.0.0',
          self: node.id === id,
        },
        ...(node.id !== id && [id, node.id].every((one) => differences.apart?.includes(one)) && absent),
        ...of(differences.members, node.id),
      })),
    },
    ...of(differences.health, id),
  })
  return {
    wishes,
    directory: {
      ...{ path: 'cluster', bootstrap: false, node: undefined, configText, adminToken: 'secret' },
      authority: { directory: '.', cert: 'ca', hasKey: true },
      ...differences.directory,
    },
    release: {
      version: '1.0.0',
      commandVersion,
      node: '24.2.0',
      ids: { x64: release },
      ...differences.release,
    },
    unitText,
    backupUnits,
    machines,
    survey: new Map(selected.map(({ id }) => [id, healthOf(id)])),
    now: 0,
  }
}

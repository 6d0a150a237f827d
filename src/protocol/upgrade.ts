// The state of an upgrade in `/v1/cluster`: whether a rollback to the previous release is possible, and which
// members keep the upgrade from finishing.

import * as Type from './json-schema.ts'

const UpgradeHolder = Type.Object(
  {
    id: Type.String(),
    /**
     * `unreachable`: the member is down or cut off, and the last version that it announced was an older one.
     */
    reason: Type.Enum(['setting', 'older-version', 'unreachable'], { title: 'HoldReason' }),
  },
  { title: 'UpgradeHolder' },
)

export type UpgradeHolder = Type.Static<typeof UpgradeHolder>

const NewKeys = Type.Object(
  { id: Type.String(), keys: Type.Array(Type.String()) },
  { title: 'NewKeys', description: "The keys in a member's cluster.yml that the previous release refuses" },
)

export const UpgradeDescription = Type.Object(
  {
    /** The highest command version that the log may contain. */
    commandVersion: Type.Integer({ minimum: 0 }),
    /**
     * Whether the nodes can roll back to the previous release. `closing` means that no member blocks the
     * upgrade, so a rollback is about to become impossible. `unknown` means that this node may have missed
     * the end of the upgrade.
     */
    wayBack: Type.Enum(['open', 'closing', 'closed', 'unknown'], {
      title: 'WayBack',
      description: 'Whether the nodes can go back to the release before the upgrade',
    }),
    /**
     * Present if the cluster has used this release's command version since its bootstrap, so a rollback was
     * never possible.
     */
    neverUpgraded: Type.Optional(Type.Boolean()),
    /** The members that keep the upgrade from finishing. */
    holders: Type.Array(UpgradeHolder),
    /** The ids of the members that run with `--hold-upgrade`, also after the upgrade has finished. */
    withSetting: Type.Array(Type.String()),
    /**
     * The members whose `cluster.yml` has keys that the previous release refuses. Empty once `wayBack` is
     * `closed`.
     */
    newKeys: Type.Array(NewKeys),
  },
  { title: 'Upgrade', description: 'The state of the latest upgrade' },
)

export type UpgradeDescription = Type.Static<typeof UpgradeDescription>

/**
 * Describes why members block the upgrade, with one phrase for each reason, such as `n1, n2 run with
 * --hold-upgrade (TRIVET_HOLD_UPGRADE)`.
 */
export function describeHolders(holders: readonly UpgradeHolder[]): string[] {
  return Object.entries(holderPhrases).flatMap(([reason, [singularPhrase, pluralPhrase]]) => {
    const ids = holders.filter((holder) => holder.reason === reason).map(({ id }) => id)
    return ids.length === 0 ? [] : [`${ids.join(', ')} ${ids.length === 1 ? singularPhrase : pluralPhrase}`]
  })
}

const holderPhrases = {
  setting: [
    'runs with --hold-upgrade (TRIVET_HOLD_UPGRADE)',
    'run with --hold-upgrade (TRIVET_HOLD_UPGRADE)',
  ],
  'older-version': ['runs an older version of Trivet', 'run an older version of Trivet'],
  unreachable: [
    'is down and last ran an older version, ran with --hold-upgrade, or never started',
    'are down and last ran an older version, ran with --hold-upgrade, or never started',
  ],
} as const satisfies Record<UpgradeHolder['reason'], readonly [singularPhrase: string, pluralPhrase: string]>

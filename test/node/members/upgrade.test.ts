// Tests whether a node reports that a downgrade is possible (`wayBack`). It must not report `open` if it may
// have missed the end of the upgrade (rule 21).

import { expect, it } from 'vitest'
import { announcedVersion, describeUpgrade, refuseImpossibleHold } from '../../../src/node/members/upgrade.ts'
import type { StatusMessage } from '../../../src/node/transport.ts'
import { commandVersion, previousCommandVersion as inUse } from '../../../src/store/model/features.ts'
import { configurationOf } from '../../raft/raft-node.ts'

it.each([
  [5, 'open'],
  [6, 'unknown'],
])(
  'reports a downgrade as possible only if no member knows a newer configuration than this node: index %i, %s',
  (index, wayBack) => {
    const members = configurationOf(['a', 'b', 'c']).members.map((one) => ({ ...one, commandVersion: inUse }))
    const status = () => ({ commandVersion: inUse, configurationIndex: index }) as StatusMessage
    const upgrade = describeUpgrade({
      members,
      versionInUse: inUse,
      configurationIndex: 5,
      hasLeader: true,
      status,
    })
    expect(upgrade.wayBack).toBe(wayBack)
  },
)

it.each([
  [commandVersion, true],
  [inUse, undefined],
  [undefined, undefined],
])(
  'reports a cluster as never upgraded only if it was created with the command format that it uses now: created with %s, reported %s',
  (bootstrapVersion, expected) => {
    const { members } = configurationOf(['a'])
    const facts = { members, versionInUse: commandVersion, configurationIndex: 5, hasLeader: true }
    const upgrade = describeUpgrade({ ...facts, bootstrapVersion, status: () => undefined })
    expect([upgrade.wayBack, upgrade.neverUpgraded]).toEqual(['closed', expected])
  },
)

it('a hold keeps a cluster at the version in use, but never below the previous version', () => {
  const announced = [inUse - 1, inUse, commandVersion].map((version) =>
    announcedVersion({ holdUpgrade: true }, version),
  )
  expect(announced).toEqual([inUse, inUse, commandVersion])
})

it('a node may hold an upgrade if its state has the previous version, although a member is recorded lower', () => {
  const members = configurationOf(['a']).members.map((one) => ({ ...one, commandVersion: inUse - 1 }))
  const hold = (stateVersion: number) => () =>
    refuseImpossibleHold({ holdUpgrade: true }, { members }, stateVersion)
  expect(hold(inUse)).not.toThrow()
  expect(hold(inUse - 1)).toThrow('--hold-upgrade cannot keep')
})

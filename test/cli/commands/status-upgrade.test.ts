// Tests the notes that `trivet status` prints about an upgrade.

import { expect, it } from 'vitest'
import { upgradeNotes } from '../../../src/cli/commands/status-upgrade.ts'
import type { ClusterDescription } from '../../../src/protocol/cluster.ts'
import type { UpgradeDescription } from '../../../src/protocol/upgrade.ts'

const ofOlderNode: ClusterDescription = { cluster: 'dev', id: 'c', term: 1, revision: 1, members: [] }

function view(upgrade: Partial<UpgradeDescription>): ClusterDescription {
  const open = { commandVersion: 11, wayBack: 'open', holders: [], withSetting: [], newKeys: [] } as const
  return { ...ofOlderNode, upgrade: { ...open, ...upgrade } }
}

it('trivet status names the members that delay finalizing an upgrade, even if only one queried node reports them', () => {
  const held = view({
    holders: [
      { id: 'n1', reason: 'setting' },
      { id: 'r1', reason: 'unreachable' },
    ],
    newKeys: [{ id: 'n2', keys: ['limits.atomicKeys'] }],
  })
  const text = upgradeNotes(ofOlderNode, [ofOlderNode, held]).join('\n')
  for (const fact of [/0\.8\.0 is open/, /n1 .*--hold-upgrade/, /r1 is down/, /n2 .*limits\.atomicKeys/])
    expect(text).toMatch(fact)
})

it('while trivet status reports problems, it omits its "no downgrade possible" note, unless a member runs with --hold-upgrade', () => {
  const notes = (upgrade: Parameters<typeof view>[0]): string[] =>
    upgradeNotes(view(upgrade), [], { hasFindings: true })
  expect(notes({ wayBack: 'closed', withSetting: [] })).toEqual([])
  expect(notes({ wayBack: 'closed', withSetting: ['n1'] })).not.toEqual([])
  expect(notes({ wayBack: 'open' })).not.toEqual([])
})

it('trivet status prints no "no downgrade possible" note for a cluster that was never upgraded, unless a member runs with --hold-upgrade', () => {
  const notes = (upgrade: Partial<UpgradeDescription>): string[] =>
    upgradeNotes(view({ commandVersion: 12, wayBack: 'closed', ...upgrade }), [])
  expect(notes({}).join()).toContain('0.8.0 is closed')
  expect(notes({ neverUpgraded: true })).toEqual([])
  expect(notes({ neverUpgraded: true, withSetting: ['n1'] }).join()).toContain('does not reopen')
})

it.each(['closing', 'closed'] as const)(
  'trivet status does not say that a downgrade is possible if any node reports the upgrade as final or being finalized: %s',
  (wayBack) => {
    const later = view({ wayBack, commandVersion: wayBack === 'closed' ? 12 : 11 })
    expect(upgradeNotes(view({}), [later]).join('\n')).not.toContain('is open')
    expect(upgradeNotes(view({}), [{ ...later, id: 'another' }]).join('\n')).toContain('is open')
  },
)

it('trivet status reports the present upgrade, although a node that is not upgraded yet reports the last one', () => {
  const ofRelease = view({ commandVersion: 11, wayBack: 'closed', withSetting: ['n1'] })
  const held = view({ commandVersion: 11, holders: [{ id: 'n1', reason: 'setting' }] })
  expect(upgradeNotes(ofRelease, [ofRelease, held])[0]).toMatch(/^The way back to 0\.8\.0 is open/)
  const finished = view({ commandVersion: 12, wayBack: 'closed' })
  expect(upgradeNotes(held, [held, finished])[0]).toMatch(/^The way back to 0\.8\.0 is closed/)
})

it.each([
  { commandVersion: 12, versions: ['0.9.0', '0.9.1'], isNamed: true },
  { commandVersion: 12, versions: ['0.9.0', undefined], isNamed: false },
  { commandVersion: 11, versions: ['0.8.0', '0.9.0'], isNamed: false },
])(
  'trivet status names an earlier release with the same formats: %j',
  ({ commandVersion, versions, isNamed }) => {
    const members = versions.map((version) => ({ version }) as ClusterDescription['members'][number])
    const text = upgradeNotes({ ...view({ commandVersion, wayBack: 'closed' }), members }, []).join('\n')
    expect(text.includes('can still go back')).toBe(isNamed)
    expect(text).not.toContain('is open')
  },
)

// A read replica serves clients, counts in no quorum, and votes only when an operator says so.

import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { requestChange } from '../../../src/node/members/member-requests.ts'
import { compose, maxReadReplicas } from '../../../src/node/model/membership.ts'
import { Replica } from '../../../src/node/replica/replica.ts'
import { inspect, recover } from '../../../src/node/storage/recovery.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import type { Member } from '../../../src/raft/types.ts'
import { createService } from '../../../src/service/service.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { Town, type TownOptions } from '../town.ts'

const soon = () => ({ deadline: performance.now() + 20_000 })

const shown = (town: Town, through = 'n1', id = 'r1') =>
  town
    .node(through)
    .cluster()
    .members.find((member) => member.id === id)

async function add(town: Town, id: string, options: { readonly readOnly?: true } = {}): Promise<void> {
  await town.build(id)
  await town.node('n1').addMember({ ...town.address(id), ...options }, soon())
  await town.start(id)
  await town.ready([id])
}

async function withReplica(options: TownOptions): Promise<Town> {
  const town = await Town.start(options)
  await expect.poll(() => town.node('n1').commandVersion).toBe(commandVersion)
  await add(town, 'r1', { readOnly: true })
  return town
}

/** Adds an ordinary learner. Once that votes, the leader has had the time to promote the replica too. */
async function expectStillReplica(town: Town): Promise<void> {
  await add(town, 'n9')
  await expect.poll(() => shown(town, 'n1', 'n9')?.voter).toBe(true)
  for (const id of town.ids) expect(shown(town, id)).toMatchObject({ voter: false, readOnly: true })
}

describe('a read replica', () => {
  it('refuses stale reads until it has caught up once, also after a restart, and then needs no quorum (rule 20)', async () => {
    await using town = await Town.start({ seed: 9, nodes: 1 })
    await town.set('n1', 'k', 'old', 20_000)
    await town.build('r1')
    await town.node('n1').addMember({ ...town.address('r1'), readOnly: true }, soon())
    const readStale = async () => {
      const node = town.node('r1')
      const { auth } = createService({ node, limits: { keyBytes: 100, valueBytes: 100 } })
      const target = { store: 'default', access: 'read' } as const
      await auth.authorize({
        ...soon(),
        tokenHash: auth.hashOf('the secret of the town'),
        mode: 'stale',
        target,
      })
      return String((await node.state.get('default', Buffer.from('k')))?.value)
    }
    const restartAlone = async () => {
      await town.stop('r1')
      town.partition(['r1'], ['n1'])
      await town.start('r1')
      await expect.poll(() => town.node('r1').unreadiness()).toEqual(['no leader is known'])
    }
    const notCaughtUp = { code: 'not-ready', message: expect.stringContaining('has not caught up') }

    // The replica gets the log, but no leader confirms that this is all of it.
    const barrier = vi.spyOn(Replica.prototype, 'barrier').mockImplementation(async () => {
      await delay(5)
      throw new TrivetError('no-leader', 'There is no leader')
    })
    onTestFinished(() => barrier.mockRestore())
    await town.start('r1')
    await expect.poll(() => town.node('r1').state.revision).toBe(town.node('n1').state.revision)
    await expect(readStale()).rejects.toMatchObject(notCaughtUp)
    await restartAlone()
    await expect(readStale()).rejects.toMatchObject(notCaughtUp)

    barrier.mockRestore()
    town.network.heal()
    await town.ready()
    expect(await readStale()).toBe('old')
    await restartAlone()
    expect(await readStale()).toBe('old')
  })

  it('serves reads and writes, and no leader promotes it until an operator does (rule 37)', async () => {
    await using town = await withReplica({ seed: 1 })
    await town.set('r1', 'k', 'forwarded', 20_000)
    expect(await town.get('r1', 'k')).toBe('forwarded')
    for (const id of ['n1', 'n2', 'n3']) await town.node('r1').transferLeadership(id, soon())
    await expect(town.node('n1').transferLeadership('r1', soon())).rejects.toMatchObject({
      code: 'invalid-request',
    })
    await expectStillReplica(town)
    expect(town.node('r1').metrics().raft).toMatchObject({ readReplicas: 1, isReadReplica: true })

    await town.node('r1').promoteMember('r1', soon())
    await expect.poll(() => shown(town)?.voter).toBe(true)
    expect(shown(town)?.readOnly).toBeUndefined()
    await town.node('n2').promoteMember('r1', soon())
  })

  it('stays one after a lost log, a replacement, a compaction and a restart of all (rule 37)', async () => {
    await using town = await withReplica({ seed: 2, nodes: 1, parts: { segmentBytes: 4096, keepBytes: 0 } })
    const log = () => town.node('n1').inside?.replica.raft.log
    await town.crash('r1')
    for (const name of await town.disk('r1').list('/data/log')) town.disk('r1').flip(`/data/log/${name}`, 800)
    town.move('r1', 'elsewhere')
    await town.start('r1')
    await town.ready()
    expect(log()?.configuration.configuration.members[1]?.since).toBeGreaterThan(0)

    await town.crash('r1')
    await town.build('r1', 'peer-new')
    await town.node('n1').addMember(town.address('r1'), { ...soon(), replaces: 'r1' })
    const replacedAt = log()?.lastIndex ?? 0
    const compacted = async () => {
      await town.set('n1', 'k', 'x'.repeat(1000), 20_000)
      return town.node('n1').inside?.wal.base.index
    }
    await expect.poll(compacted).toBeGreaterThan(replacedAt)
    await town.start('r1')
    await town.ready()
    await town.losePower(...town.ids)
    await town.startAll()
    await town.ready()
    await expectStillReplica(town)
    expect(town.node('n9').inside?.machine?.configuration.members[1]).toMatchObject({ readOnly: true })
  })

  it('is not ready while it is cut off, and delays no write and no change of members', async () => {
    await using town = await withReplica({ seed: 3, nodes: 1 })
    town.partition(['r1'], ['n1'])
    await expect.poll(() => town.node('r1').unreadiness()).toEqual(['no leader is known'])
    await town.set('n1', 'k', 'v', 20_000)
    await town.crash('r1')
    await add(town, 'n2')
    await town.node('n1').removeMember('r1', soon())
  })

  it('becomes the only voter if the cluster is recovered from it', async () => {
    await using town = await withReplica({ seed: 4, nodes: 1 })
    await town.set('r1', 'k', 'v', 20_000)
    await town.losePower(...town.ids)
    await recover(town.place('r1'), await inspect(town.place('r1')))
    await town.start('r1')
    await town.ready(['r1'])
    expect([shown(town, 'r1')?.voter, shown(town, 'r1')?.readOnly, await town.get('r1', 'k')]).toEqual([
      true,
      undefined,
      'v',
    ])
  })
})

describe('a new read replica', () => {
  const address = (id: string) => ({ id, peer: id, http: `http://${id}`, p2p: `/dns4/${id}/tcp/1` })
  const member = (id: string, more: Partial<Member> = {}) => ({
    ...address(id),
    voter: true,
    since: 0,
    commandVersion,
    ...more,
  })
  const wish = { type: 'add', newcomer: { ...address('new'), readOnly: true } } as const

  it('is refused while a member is too old, and never sent to a leader that would make it a voter (rule 37)', async () => {
    const configuration = { members: [member('n1'), member('n2', { commandVersion: 6 })] }
    const refusal = { code: 'not-ready', detail: expect.stringContaining('n2 must be upgraded') }
    expect(compose(configuration, wish, () => true)).toMatchObject(refusal)
    const accept = async () => ({ type: 'changed', index: 1 }) as const
    const requested = requestChange(wish, soon(), {
      self: 'n1',
      configuration,
      now: () => 0,
      leader: () => 'n2',
      change: accept,
      request: accept,
      timeout: () => new AbortController().signal,
      statusChange: async () => undefined,
    })
    await expect(requested).rejects.toMatchObject(refusal)
  })

  it('is refused beyond the limit, which leaves room for voters and replacements', () => {
    const replicas = Array.from({ length: maxReadReplicas }, (_, at) =>
      member(`r${at}`, { voter: false, readOnly: true }),
    )
    const changes = [
      wish,
      { ...wish, newcomer: address('new') },
      { ...wish, type: 'replace', replaces: 'r1', force: false },
    ] as const
    const results = changes.map(
      (change) => compose({ members: [member('n1'), ...replicas] }, change, () => true).type,
    )
    expect(results).toEqual(['refused', 'changed', 'changed'])
  })
})

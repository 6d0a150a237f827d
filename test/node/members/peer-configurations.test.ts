// Tests what a node learns about the members from its peers, beyond its own log.

import { describe, expect, it } from 'vitest'
import { PeerConfigurations } from '../../../src/node/members/peer-configurations.ts'
import type { Member } from '../../../src/raft/types.ts'

function members(...ids: string[]): Member[] {
  return ids.map((id) => ({
    id,
    peer: id,
    http: '',
    p2p: '',
    voter: true,
    since: 0,
    commandVersion: 1,
  }))
}

const own = { index: 5, members: members('a', 'b', 'self') }

describe('the member lists that peers announce', () => {
  it('sends the current members only to a peer that has an older configuration', () => {
    const known = new PeerConfigurations('self')
    expect(known.recordConfigurationIndex(4, 5)).toBe(true)
    expect(known.recordConfigurationIndex(5, 5)).toBe(false)
    expect(known.recordConfigurationIndex(6, 5)).toBe(false)
  })

  it("remembers a peer's newer member list until this node's own log has caught up with it (rule 15)", () => {
    const known = new PeerConfigurations('self')
    expect(known.recordAnnouncement('a', { index: 7, members: members('a', 'c', 'self') })).toBe(true)
    expect(known.recordAnnouncement('a', { index: 7, members: members('a', 'c', 'self') })).toBe(false)
    expect(known.announcedMembers.map(({ id }) => id)).toEqual(['a', 'c', 'self'])
    expect(known.newest(own).index).toBe(7)
    known.forgetOutdated({ index: 7, members: members('a', 'c', 'self') }, new Set(['a', 'c']))
    expect(known.announcedMembers).toEqual([])
  })

  it("forgets a peer's member list once that peer is no longer allowed to connect", () => {
    const known = new PeerConfigurations('self')
    known.recordAnnouncement('x', { index: 7, members: members('x', 'y') })
    known.forgetOutdated(own, new Set(['a', 'b']))
    expect(known.announcedMembers).toEqual([])
    expect(known.newest(own)).toBe(own)
  })

  it('concludes that this node was removed only if the newest known member list omits it (rule 15)', () => {
    const known = new PeerConfigurations('self')
    const without = { index: 5, members: members('a', 'b') }
    expect(known.isRemoved(without), 'nobody has said anything').toBe(false)
    known.recordConfigurationIndex(9, 5)
    expect(known.isRemoved(without), 'others know of more').toBe(false)
    known.recordAnnouncement('a', { index: 9, members: members('a', 'self') })
    expect(known.isRemoved(without)).toBe(false)
    known.recordAnnouncement('b', { index: 12, members: members('a') })
    expect(known.isRemoved(own)).toBe(true)
  })

  it('remembers that a peer refuses this node until the peer accepts it', () => {
    const known = new PeerConfigurations('self')
    known.recordRefusal('a')
    known.recordRefusal('b')
    known.clearRefusal('b')
    expect(known.refusingPeers).toEqual(['a'])
  })
})

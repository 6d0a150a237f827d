// What a replica may do after its disk has lost its state (`safety.md`, rule 8), and what its leader does after a restart.

import { describe, expect, it } from 'vitest'
import type { Ensemble, EnsembleOptions, Happening } from './ensemble.ts'
import { led, proposeSome } from './led.ts'

describe('a replica that lost its state (rule 8)', () => {
  /** `c` has the log of all and no state, and gets none. */
  function stateless(options: Partial<EnsembleOptions> = {}): Ensemble {
    const ensemble = led(options)
    ensemble.seat('c').snapshotsHeld = true
    ensemble.loseState('c')
    return ensemble
  }

  it('acknowledges and is counted, and applies nothing (rule 8)', () => {
    const ensemble = stateless()
    ensemble.crash('b')
    proposeSome(ensemble, 2)
    ensemble.run(4)
    expect(ensemble.raft('a').log.commitIndex).toBe(3)
    expect(ensemble.raft('c').status).toMatchObject({ commitIndex: 3, appliedIndex: 1, stateless: true })
  })

  it('votes (rule 8)', () => {
    const ensemble = stateless()
    ensemble.crash('a')
    ensemble.run(40)
    expect(ensemble.leader()).toBe('b')
  })

  it('abandons the apply in progress', () => {
    const ensemble = led()
    ensemble.seat('c').snapshotsHeld = true
    ensemble.seat('c').appliesHeld = true
    proposeSome(ensemble, 2)
    ensemble.run(4)
    expect(ensemble.seat('c').applying).toBeDefined()
    ensemble.loseState('c')
    ensemble.seat('c').appliesHeld = false
    ensemble.run(4)
    expect(ensemble.raft('c').log.appliedIndex).toBe(1)
  })

  it('transfers leadership if it leads (rule 8)', () => {
    const ensemble = led()
    ensemble.seat('a').snapshotsHeld = true
    ensemble.loseState('a')
    ensemble.run(10)
    expect(ensemble.raft('a').role).toBe('follower')
    expect(['b', 'c']).toContain(ensemble.leader())
  })

  it('does not campaign for three timeouts, then leads only until another voter can (rule 8)', () => {
    const ensemble = led()
    ensemble.seat('a').snapshotsHeld = true
    ensemble.crash('c')
    ensemble.network.isolate('b')
    // Only a has this entry on its disk. So b cannot win an election without it.
    proposeSome(ensemble, 1)
    ensemble.settle()
    ensemble.loseState('a')
    ensemble.run(12)
    ensemble.network.healAll()
    expect(ensemble.leader()).toBeUndefined()
    ensemble.run(15)
    expect(ensemble.raft('a').role).toBe('follower')
    expect(ensemble.leader()).toBeUndefined()
    ensemble.run(60)
    expect(ensemble.leader()).toBe('b')
    expect(ensemble.raft('b').log.term(2)).toBe(2)
    expect(ensemble.raft('a').status).toMatchObject({ stateless: true, role: 'follower' })
  })

  it('resumes if its state turns out to be intact (rule 8)', () => {
    const applied: number[] = []
    const watch = (happening: Happening): void => {
      if (happening.type !== 'applied' || happening.member !== 'c') return
      applied.push(...happening.entries.map(({ index }) => index))
    }
    const ensemble = stateless({ watch })
    ensemble.seat('c').disk.appliedIndex = 1
    applied.length = 0
    proposeSome(ensemble, 3)
    ensemble.run(4)
    expect(ensemble.raft('c').log.appliedIndex).toBe(1)
    ensemble.regainState('c')
    ensemble.settle()
    expect(ensemble.raft('c').status).toMatchObject({ stateless: false, appliedIndex: 4 })
    expect(applied).toEqual([2, 3, 4])
  })

  it('accepts a snapshot of entries it had already applied (rule 8)', () => {
    const ensemble = stateless()
    ensemble.seat('c').snapshotsHeld = false
    ensemble.run(2)
    expect(ensemble.raft('c').status).toMatchObject({ stateless: false, appliedIndex: 1, baseIndex: 1 })
  })

  it('still has no state after a restart', () => {
    const ensemble = stateless()
    ensemble.crash('c')
    ensemble.restart('c')
    proposeSome(ensemble, 1)
    ensemble.run(4)
    expect(ensemble.raft('c').status).toMatchObject({ stateless: true, commitIndex: 2, appliedIndex: 0 })
  })
})

describe('a restarted member', () => {
  it('is probed again, and is not counted until it answers', () => {
    const ensemble = led()
    ensemble.network.isolate('b')
    ensemble.network.slow('c', 'a')
    const raft = ensemble.raft('a')
    proposeSome(ensemble, 1)
    raft.restarted('c')
    expect(raft.progress?.get('c')).toMatchObject({ state: 'probe', matchIndex: 0 })
    ensemble.network.heal('c', 'a')
    ensemble.run(4)
    expect(raft.progress?.get('c')).toMatchObject({ state: 'replicate', matchIndex: 2 })
    expect(raft.log.commitIndex).toBe(2)
  })

  it('that was removed is still treated as leaving', () => {
    const ensemble = led()
    ensemble.network.isolate('c')
    const { members } = ensemble.founding
    ensemble.change('a', { members: members.filter(({ peer }) => peer !== 'c') })
    const raft = ensemble.raft('a')
    raft.restarted('c')
    expect(raft.progress?.get('c')?.leavingAt).toBe(2)
    ensemble.run(20)
    expect(raft.progress?.has('c')).toBe(false)
  })
})

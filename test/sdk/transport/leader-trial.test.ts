import { describe, expect, it } from 'vitest'
import { LeaderLatencyTrial } from '../../../src/sdk/transport/leader-trial.ts'

/** Simulates sequential reads. Each read takes the latency of the endpoint that the trial chooses. */
class Reader {
  readonly trial = new LeaderLatencyTrial()
  now = 5000

  /** Makes `count` reads, and returns how many of them went to the leader. */
  read(count: number, ms: { readonly leader: number; readonly usual: number }): number {
    let atLeader = 0
    for (let n = 0; n < count; n++) {
      const isLeader = this.trial.shouldReadFromLeader(this.now)
      const took = isLeader ? ms.leader : ms.usual
      this.now += took
      this.trial.recordLatency(took, { isLeader, now: this.now })
      if (isLeader) atLeader += 1
    }
    return atLeader
  }
}

const faster = { leader: 1, usual: 2 }
const slower = { leader: 2, usual: 1 }

describe('a client that measures whether reading from the leader is faster', () => {
  it("sends the first reads to the client's current endpoint instead of the leader", () => {
    expect(new Reader().read(500, faster)).toBe(0)
  })

  it('sends reads to the leader once it has answered faster', () => {
    const reader = new Reader()
    reader.read(500, faster)
    expect(reader.read(18, faster)).toBe(9)
    expect(reader.read(500, faster)).toBe(500)
  })

  it.each([
    ['slower', slower],
    ['faster by less than a tenth', { leader: 1.9, usual: 2 }],
  ])(
    'keeps reading from its current endpoint unless the leader is clearly faster: the leader is %s',
    (_, ms) => {
      const reader = new Reader()
      reader.read(1000, ms)
      expect(reader.read(1000, ms)).toBeLessThanOrEqual(9)
    },
  )

  it('stops reading from a leader that becomes slow', () => {
    const reader = new Reader()
    reader.read(2000, faster)
    reader.read(6000, slower)
    expect(reader.read(1000, slower)).toBeLessThanOrEqual(9)
  })

  it('still switches to a faster leader whose first read was slow, as on a new connection', () => {
    const reader = new Reader()
    reader.read(500, faster)
    reader.read(2, { leader: 300, usual: 2 })
    reader.read(16, faster)
    expect(reader.read(100, faster)).toBe(100)
  })

  it('stops reading from a leader that does not respond', () => {
    const reader = new Reader()
    reader.read(1000, faster)
    reader.trial.recordLeaderFailure(reader.now)
    expect(reader.read(400, faster)).toBe(0)
  })

  it('compares the read latencies again when the leader changes', () => {
    const reader = new Reader()
    reader.read(1000, faster)
    reader.trial.reset()
    expect(reader.read(400, faster)).toBe(0)
    expect(reader.read(400, faster)).toBeGreaterThan(250)
  })
})

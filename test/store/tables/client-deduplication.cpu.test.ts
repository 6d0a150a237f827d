// Tests the deduplication of client retries by sessions and idempotency keys, on LevelDB and on the in-memory
// fake.

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { StateLevel } from '../../../src/store/engine/level.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import type { Outcome } from '../../../src/store/model/outcomes.ts'
import { tableRange } from '../../../src/store/rows/row-keys.ts'
import {
  backends,
  batch,
  bootstrapRecord,
  del,
  entry,
  inSession,
  type Machine,
  openSession,
  set,
  TestStates,
  tokens,
  underKey,
} from '../../support/state-fixtures.ts'

const start = bootstrapRecord.bootstrappedAt
const ttlMs = formatLimits.sessionMs
const absent = { conditions: [{ type: 'absent' as const }] }
const written = (revision: number, created = true): Outcome => ({
  type: 'set',
  revision,
  created,
  changed: true,
})
const replayed = (outcome: Outcome): Outcome => ({ ...outcome, replayed: true })
const expired: Outcome = { type: 'refused', code: 'session-expired' }

function* range(count: number, from = 1): Generator<number> {
  for (let n = from; n < from + count; n++) yield n
}

async function rows(level: StateLevel, table: 'sessions' | 'idempotencyKeys'): Promise<number> {
  return (await level.keys(tableRange(table)).all()).length
}

describe.each(backends)('deduplication of client retries, on $name', ({ name, make }) => {
  let testStates: TestStates
  let backend: { open(): Promise<StateLevel> }
  let level: StateLevel
  let machine: Machine

  beforeEach(async () => {
    testStates = new TestStates()
    backend = await make(testStates)
    level = await backend.open()
    machine = await testStates.open(level)
  })

  afterEach(async () => {
    // The digest must match the remaining rows, whatever was deleted.
    await machine.state.flush()
    await machine.state.verifyRows()
    await testStates[Symbol.asyncDispose]()
  })

  /** Restarts the process. The client continues with its next number. */
  async function restart(): Promise<void> {
    await machine.state.close()
    level = await backend.open()
    const { state } = await testStates.open(level)
    machine = machine.on(state)
  }

  describe('a session', () => {
    it('answers a retry in a session with the first outcome and no new effect, even after a restart', async () => {
      expect(await machine.run(openSession(1), set('a', '1', inSession(1, 1)))).toEqual([
        { type: 'sessionOpened' },
        written(1),
      ])
      await machine.run(set('a', 'by another'))
      expect(await machine.run(set('a', '1', inSession(1, 1)))).toEqual([replayed(written(1))])
      await restart()
      expect(await machine.run(set('a', '1', inSession(1, 1)))).toEqual([replayed(written(1))])
      expect(await machine.text('a')).toBe('by another')
      expect(machine.state.revision).toBe(2)
    })

    it('repeats a failed condition for a retry in a session, even if the condition is now met (rule 18)', async () => {
      await machine.run(openSession(1), set('a', '1'))
      const failed = { type: 'refused', code: 'condition-failed', revision: 1 } as const
      expect(await machine.run(set('a', '2', { ...absent, ...inSession(1, 1) }))).toEqual([failed])
      await machine.run(del('a'))
      expect(await machine.run(set('a', '2', { ...absent, ...inSession(1, 1) }))).toEqual([replayed(failed)])
      expect(await machine.text('a')).toBeUndefined()
    })

    it('answers the retry of a write that was denied access with the stored refusal', async () => {
      const late = set('other', 'x', { token: tokens.cart.hash, ...inSession(1, 1) })
      await machine.run(openSession(1, tokens.cart.hash))
      const denied = { type: 'refused', code: 'access-denied' } as const
      expect(await machine.run(late, late)).toEqual([denied, replayed(denied)])
    })

    it("accepts the sequence numbers of a session's writes in any order", async () => {
      await machine.run(openSession(1))
      const write = (seq: number) => set('a', String(seq), inSession(1, seq))
      expect(await machine.run(write(3), write(1), write(3), write(2))).toEqual([
        written(1),
        written(2, false),
        replayed(written(1)),
        written(3, false),
      ])
    })

    it("forgets a session's outcomes up to the acknowledged number, and refuses those writes from then on", async () => {
      await machine.run(openSession(1))
      await machine.run(...[...range(3)].map((seq) => set('a', String(seq), inSession(1, seq))))
      const past = { type: 'refused', code: 'invalid-request', field: 'trivet-session' } as const
      expect(
        await machine.run(
          set('a', '4', inSession(1, 4, 2)),
          set('a', '1', inSession(1, 1)),
          set('a', '2', inSession(1, 2)),
          set('a', '3', inSession(1, 3)),
        ),
      ).toEqual([written(4, false), past, past, replayed(written(3, false))])
      expect(await machine.text('a')).toBe('4')
      await restart()
      expect(await machine.run(set('a', '2', inSession(1, 2)))).toEqual([past])
    })

    it("shrinks a session's row when the client acknowledges its writes", async () => {
      await machine.run(openSession(1))
      const size = async (): Promise<number> => {
        await machine.state.flush()
        const [row] = await level.iterator(tableRange('sessions')).all()
        return row?.[1].length ?? 0
      }
      const empty = await size()
      await machine.run(...[...range(1000)].map((seq) => set('a', '', inSession(1, seq))))
      expect(await size()).toBeGreaterThan(9000)
      await machine.run(set('a', '', inSession(1, 1001, 1000)))
      expect(await size()).toBeLessThan(empty + 12)
    })

    it('allows at most 1,024 unacknowledged writes in a session (rule 18)', async () => {
      await machine.run(openSession(1))
      const full = {
        type: 'refused',
        code: 'overloaded',
        limit: 1024,
        field: 'open writes of a session',
      } as const
      expect(await machine.run(del('a', inSession(1, 1025)), del('a', inSession(1, 1024)))).toEqual([
        full,
        { type: 'deleted', revision: 1, deleted: false },
      ])
      expect(await machine.run(del('a', inSession(1, 1025, 1)))).toEqual([
        { type: 'deleted', revision: 2, deleted: false },
      ])
    })

    it('expires a session after ten idle minutes by the timestamps of log entries, and removes its row', async () => {
      await machine.runAt(start + 1, openSession(1), openSession(2))
      await machine.runAt(start + ttlMs, set('a', '1', inSession(1, 1)))
      // The second session was never used, so it expires with this entry.
      await machine.runAt(start + ttlMs + 1, set('b', '1'))
      expect(
        await machine.runAt(
          start + ttlMs + 1,
          set('a', '2', inSession(2, 1)),
          set('a', '2', inSession(1, 1)),
          set('a', '2', inSession(1, 2)),
        ),
      ).toEqual([expired, replayed(written(1)), written(3, false)])
      await machine.state.flush()
      expect(await rows(level, 'sessions')).toBe(1)
      await restart()
      expect(await machine.runAt(start + ttlMs + 2, set('a', '3', inSession(1, 3)))).toEqual([
        written(4, false),
      ])
      expect(await machine.runAt(start + 3 * ttlMs, set('a', '4', inSession(1, 4)))).toEqual([expired])
      expect(await machine.text('a')).toBe('3')
      await machine.state.flush()
      expect(await rows(level, 'sessions')).toBe(0)
    })

    it('expires a session only by the timestamps of log entries, regardless of the local clock (rule 18)', async () => {
      await machine.runAt(start + 1, openSession(1))
      await machine.runAt(start + ttlMs, set('a', '1', inSession(1, 1)))
      // The log time never goes back, even under a leader with a slow clock. So the log time stands still,
      // and the session does not expire.
      expect(await machine.runAt(1, set('a', '1', inSession(1, 1)))).toEqual([replayed(written(1))])
      expect(await machine.runAt(start + 2 * ttlMs - 1, set('a', '1', inSession(1, 1)))).toEqual([
        replayed(written(1)),
      ])
    })

    it("treats another principal's session as expired, and does not leak its outcomes", async () => {
      const cart = { token: tokens.cart.hash }
      await machine.run(openSession(1, tokens.cart.hash), set('cart/1', 'x', { ...cart, ...inSession(1, 1) }))
      expect(
        await machine.run(
          set('cart/1', 'x', inSession(1, 1)),
          set('cart/1', 'x', inSession(1, 2, 1)),
          set('cart/1', 'x', { ...cart, ...inSession(1, 1) }),
          set('cart/1', 'x', { ...cart, ...inSession(7, 1) }),
        ),
      ).toEqual([expired, expired, replayed(written(1)), expired])
    })

    it('refuses to open a session with a malformed or used id, or for a token without access to any store', async () => {
      const code = (outcome: Outcome) => (outcome.type === 'refused' ? outcome.code : outcome.type)
      const opened = await machine.run(
        openSession(1, tokens.monitor.hash),
        openSession(1, 'unknown'),
        openSession(1),
        openSession(1),
        { type: 'openSession', token: tokens.admin.hash, session: 'too short' },
      )
      expect(opened.map(code)).toEqual([
        'access-denied',
        'unauthenticated',
        'sessionOpened',
        'invalid-request',
        'invalid-request',
      ])
      expect(machine.state.revision).toBe(0)
    })

    it('limits each principal to 10,000 sessions, without affecting other principals', async () => {
      const perPrincipal = formatLimits.tokenSessions
      await machine.runAt(start + 1, ...[...range(perPrincipal)].map((n) => openSession(n)))
      const full = { type: 'refused', code: 'overloaded', limit: perPrincipal } as const
      expect(await machine.runAt(start + ttlMs, openSession(0), openSession(0, tokens.cart.hash))).toEqual([
        { ...full, field: 'sessions of a principal' },
        { type: 'sessionOpened' },
      ])
      await restart()
      expect((await machine.runAt(start + ttlMs, openSession(20_000)))[0]).toMatchObject(full)
      // All sessions have expired, so new ones are possible at once, although their rows are deleted in
      // groups of a thousand.
      expect(await machine.runAt(start + ttlMs + 1, openSession(20_000))).toEqual([{ type: 'sessionOpened' }])
      await machine.state.flush()
      expect(await rows(level, 'sessions')).toBe(perPrincipal + 2 - 1000)
      await restart()
      for (const _ of range(9)) await machine.runAt(start + ttlMs + 1)
      await machine.state.flush()
      expect(await rows(level, 'sessions')).toBe(2)
    })
  })

  describe('an idempotency key', () => {
    it('answers a retry under an idempotency key with the first outcome and no new effect, even after a restart', async () => {
      expect(await machine.run(set('a', '1', underKey('k')), set('a', '1', underKey('k')))).toEqual([
        written(1),
        replayed(written(1)),
      ])
      await machine.run(set('a', 'by another'))
      expect(await machine.run(set('a', '1', underKey('k')))).toEqual([replayed(written(1))])
      await restart()
      expect(await machine.run(set('a', '1', underKey('k')))).toEqual([replayed(written(1))])
      expect(await machine.text('a')).toBe('by another')
    })

    it('finds an idempotency key in LevelDB after its batch is written', async () => {
      await machine.run(set('a', '1', underKey('k')))
      await machine.state.flush()
      expect(await machine.run(set('a', '1', underKey('k')))).toEqual([replayed(written(1))])
    })

    it('repeats a failed condition for a retry with an idempotency key, even if the condition is now met', async () => {
      await machine.run(set('a', '1'))
      const failed = { type: 'refused', code: 'condition-failed', revision: 1 } as const
      const write = set('a', '2', { ...absent, ...underKey('k') })
      expect(await machine.run(write)).toEqual([failed])
      expect(await machine.run(del('a'), write)).toEqual([
        { type: 'deleted', revision: 2, deleted: true },
        replayed(failed),
      ])
    })

    it('lets a client reuse an idempotency key after its request was refused as too large', async () => {
      const large = set('a', 'x'.repeat(17), { store: 'sessions', ...underKey('k') })
      const small = set('a', 'x', { store: 'sessions', ...underKey('k', 1) })
      expect(await machine.run(large, small)).toEqual([
        { type: 'refused', code: 'value-too-large', limit: 16 },
        written(1),
      ])
    })

    it('refuses a different request under the same idempotency key (rule 18)', async () => {
      expect(await machine.run(set('a', '1', underKey('k')), set('a', '2', underKey('k', 1)))).toEqual([
        written(1),
        { type: 'refused', code: 'idempotency-key-reused' },
      ])
      expect(await machine.text('a')).toBe('1')
    })

    it('keeps the idempotency keys of different principals apart', async () => {
      const cart = set('cart/1', 'x', { token: tokens.cart.hash, ...underKey('k', 1) })
      expect(await machine.run(set('a', '1', underKey('k')), cart)).toEqual([written(1), written(2)])
      const unknown = set('a', '1', { token: 'unknown', ...underKey('k') })
      expect(await machine.run(unknown)).toEqual([{ type: 'refused', code: 'unauthenticated' }])
    })

    it('expires an idempotency key after ten minutes by the timestamps of log entries, even before its row is removed', async () => {
      await machine.runAt(start + 1, set('a', '1', underKey('k')))
      expect(await machine.runAt(start + formatLimits.idempotencyMs, set('a', '1', underKey('k')))).toEqual([
        replayed(written(1)),
      ])
      await restart()
      expect(
        await machine.runAt(start + formatLimits.idempotencyMs + 1, set('a', '1', underKey('k'))),
      ).toEqual([{ type: 'set', revision: 2, created: false, changed: false }])
      expect(
        await machine.runAt(start + 2 * formatLimits.idempotencyMs, set('a', '1', underKey('k'))),
      ).toEqual([{ type: 'set', revision: 2, created: false, changed: false, replayed: true }])
      await machine.runAt(start + 2 * formatLimits.idempotencyMs + 1)
      await machine.state.flush()
      expect(await rows(level, 'idempotencyKeys')).toBe(0)
    })

    it('an expired idempotency key that is used again survives the later cleanup of expired keys (rule 23)', async () => {
      const old = [...range(1500)].map((n) => del('a', underKey(`k${n}`)))
      await machine.runAt(start + 1, ...old)
      // This entry removes the first thousand expired rows, which do not include this key's row.
      const outcome: Outcome = { type: 'deleted', revision: 1501, deleted: false }
      expect(
        await machine.runAt(start + formatLimits.idempotencyMs + 1, del('a', underKey('k1400'))),
      ).toEqual([outcome])
      await machine.runAt(start + formatLimits.idempotencyMs + 2)
      expect(
        await machine.runAt(start + formatLimits.idempotencyMs + 3, del('a', underKey('k1400'))),
      ).toEqual([replayed(outcome)])
      await machine.state.flush()
      expect(await rows(level, 'idempotencyKeys')).toBe(1)
    })

    it('each log entry removes at most a thousand expired sessions and idempotency keys, oldest first (rule 23)', async () => {
      await machine.runAt(start + 1, ...[...range(600)].map((n) => openSession(n)))
      await machine.runAt(start + 2, ...[...range(600)].map((n) => del('a', underKey(`k${n}`))))
      await machine.runAt(start + formatLimits.idempotencyMs + 2)
      await machine.state.flush()
      expect([await rows(level, 'sessions'), await rows(level, 'idempotencyKeys')]).toEqual([0, 200])
    })
  })

  const keepsMany = 'keeps 100,000 idempotency keys of a principal, refuses one more, and forgets none early'
  // This test runs on only one backend, because it takes long.
  if (name === 'LevelDB')
    it(keepsMany, async () => {
      const perPrincipal = formatLimits.tokenIdempotencyKeys
      for (let first = 1; first <= perPrincipal; first += 10_000) {
        await machine.runAt(start + 1, ...[...range(10_000, first)].map((n) => del('a', underKey(`k${n}`))))
      }
      const full = { type: 'refused', code: 'overloaded', limit: perPrincipal } as const
      for (const _ of range(2)) {
        const [refused, first, last, other] = await machine.runAt(
          start + ttlMs,
          set('a', '1', underKey('one-more')),
          del('a', underKey('k1')),
          del('a', underKey(`k${perPrincipal}`)),
          set('cart/1', '', { token: tokens.cart.hash, ...underKey('k1') }),
        )
        expect(refused).toEqual({ ...full, field: 'idempotency keys of a principal' })
        expect(first).toEqual({ type: 'deleted', revision: 1, deleted: false, replayed: true })
        expect(last).toEqual({ type: 'deleted', revision: perPrincipal, deleted: false, replayed: true })
        expect(other).toMatchObject({ type: 'set' })
        await restart()
      }
      // A write that would fail anyway is refused for its own reason, and not because the table of
      // idempotency keys is full.
      expect(
        await machine.runAt(start + ttlMs, set('x'.repeat(4097), '', underKey('one-more'))),
      ).toMatchObject([{ code: 'invalid-key' }])
      expect(await machine.runAt(start + ttlMs + 1, set('a', '1', underKey('one-more')))).toMatchObject([
        { type: 'set', created: true },
      ])
    })

  it('applies a retried write only once, even through another node or under a new leader (rule 18)', async () => {
    await machine.run(openSession(1))
    const command: Command = set('a', '1', { ...absent, ...inSession(1, 1) })
    const outcomes: Outcome[] = []
    for (const [at, peer] of ['peer-1', 'peer-2', 'peer-3', 'peer-1'].entries()) {
      const incarnation = at === 3 ? 2 : 1
      const applied = await machine.apply({
        ...entry(machine.next, [batch([[at + 1, command]], { peer, incarnation })]),
        term: at + 1,
      })
      outcomes.push(...applied.map(({ outcome }) => outcome))
    }
    expect(outcomes).toEqual([written(1), ...new Array(3).fill(replayed(written(1)))])
  })
})

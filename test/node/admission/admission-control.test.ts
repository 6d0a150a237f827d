// Tests how a call with several commands passes admission, and the window for bulk writes (rules 16 and 22).

import { setImmediate as nextTurn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { AdmissionControl } from '../../../src/node/admission/admission-control.ts'
import { FloodLimit } from '../../../src/node/admission/flood-limit.ts'
import type { ApplyProgress } from '../../../src/node/admission/leader-lag.ts'
import type { CommandResult, WaitOptions } from '../../../src/node/node-api.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { admissionWorkLimit } from '../../../src/store/command-costs.ts'
import { decodeCommand, encodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'
import { bytes, inSession, set, tokens } from '../../support/state-fixtures.ts'

const value: CommandResult = {
  outcome: { type: 'done' },
  revision: 1,
  timing: { forward: 0, queue: 0, fsync: 0, quorum: 0, apply: 0 },
}

/** A prefix that begins with `large` has the full work, and any other a quarter of it. */
function range(prefix: string): Command {
  return { type: 'deleteRange', token: tokens.admin.hash, store: 'default', prefix: bytes(prefix) }
}

function nameOf(command: Command): string {
  return String('prefix' in command ? command.prefix : 'key' in command && command.key)
}

function setUp({ isShortOfTombstones = false, maxBytes = 2 ** 20, msPerClockReading = 0 } = {}) {
  let now = 0
  const monotonic = () => {
    now += msPerClockReading
    return now
  }
  const proposed: string[] = []
  const inLog: ((error?: TrivetError) => void)[] = []
  const caughtUp = Promise.withResolvers<void>()
  const measure = async (command: Command) =>
    nameOf(command).startsWith('large')
      ? { work: admissionWorkLimit, largeDeletedRanges: [{ from: 'a', to: 'b' }] }
      : { work: admissionWorkLimit / 4, largeDeletedRanges: [] }
  const costs = { isShortOfTombstones, isCheap: () => false, measure }
  const quota = { maxKeys: 1, maxBytes: 1 }
  const users: Record<string, object> = {
    ann: { ...tokens.minter, name: 'ann', quota },
    eve: { ...tokens.minter, name: 'eve', quota },
    bot: { name: 'bot', principal: { type: 'app', app: 'todo', holder: { type: 'bot', id: 'b' } } },
  }
  const catalog = {
    token: (hash: string) => users[hash] ?? tokens.admin,
    store: () => ({ userQuota: quota }),
  }
  const progress: { leader?: ApplyProgress | undefined; own: number; lastApplied?: number; delayMs: number } =
    {
      own: 0,
      delayMs: 0,
    }
  const control = new AdmissionControl({
    leaderProgress: () => progress.leader,
    ownAppliedIndex: () => progress.own,
    applyDelayMs: () => progress.delayMs,
    maxWaiting: 100,
    maxBytes,
    machine: () => ({ catalog, costs, lastApplied: progress.lastApplied }) as unknown as StateMachine,
    propose: async (commands) => {
      const names = commands.flatMap((one) => (one instanceof Uint8Array ? nameOf(decodeCommand(one)) : []))
      proposed.push(names.join(' '))
      const error = await new Promise<TrivetError | undefined>((resolve) => inLog.push(resolve))
      return commands.map((one) =>
        one instanceof TrivetError ? { error: one } : error ? { error } : { value },
      )
    },
    barrier: () => caughtUp.promise,
    broadcastRequest: () => {},
    onEnqueue: () => {},
    clock: { ...realClock, monotonic },
  })
  /** Resolves with `ok` or an error code for each command. */
  const execute = async (commands: readonly Command[], options: Partial<WaitOptions> = {}) => {
    const encoded = commands.map((command) => encodeCommand(command))
    const results = await control.execute(encoded, { deadline: now + 5000, isOrdered: true, ...options })
    return results.map((one) => ('value' in one ? 'ok' : (one.error as TrivetError).code)).join(' ')
  }
  /** Lets time pass, and then ends the oldest proposal. */
  const apply = async (afterMs = 0, error?: TrivetError) => {
    await nextTurn()
    now += afterMs
    control.tick(now)
    inLog.shift()?.(error)
    await nextTurn()
  }
  const load = (count: number, options: Partial<WaitOptions> = {}) =>
    Promise.all(
      Array.from({ length: count }, (_, n) => execute([set(`${n}`, '')], { keyCount: 1000, ...options })),
    )
  const setTime = (time: number) => {
    now = time
  }
  return { control, setTime, progress, proposed, inLog, caughtUp, execute, apply, load }
}

describe('a call with expensive commands', () => {
  it('is proposed as a whole', async () => {
    const { proposed, execute, apply } = setUp()
    const results = execute([set('a', ''), range('a'), range('b'), set('b', '')])
    await apply()
    expect([proposed, await results]).toEqual([['a a b b'], 'ok ok ok ok'])
  })

  it('is proposed in slices, one after the other, if it exceeds the limit on work', async () => {
    const { proposed, execute, apply } = setUp()
    const results = execute([...'abcde', 'large', 'f'].map(range))
    await apply()
    expect(proposed).toEqual(['a b c d', 'e'])
    for (let slice = 0; slice < 3; slice++) await apply()
    expect([proposed.slice(2), await results]).toEqual([['large', 'f'], 'ok ok ok ok ok ok ok'])
  })

  it('admits no further slice after half of its time', async () => {
    const { execute, apply } = setUp()
    const results = execute([range('large1'), range('large2'), set('large2', ''), set('other', '')])
    await apply(2600)
    await apply()
    expect(await results).toBe('ok overloaded overloaded ok')
  })

  it('fails only the commands that overlap a refused command, directly or not', async () => {
    const { execute, apply } = setUp({ isShortOfTombstones: true })
    const results = execute([set('large', ''), range('large'), range('l'), set('low', ''), range('other')])
    await apply()
    expect(await results).toBe('ok overloaded overloaded overloaded ok')
  })

  it('fails the commands that overlap a failed slice', async () => {
    const { execute, apply } = setUp()
    const results = execute([range('large'), range('other'), set('large', '')])
    await apply(0, new TrivetError('no-leader', ''))
    await apply()
    expect(await results).toBe('no-leader ok no-leader')
  })
})

describe('the window for bulk writes', () => {
  it('finishes the first calls of a burst, and refuses those that would miss their deadline', async () => {
    const { inLog, apply, load } = setUp()
    const results = load(100)
    // The cluster applies 50 calls within their timeout.
    for (let call = 0; call < 50; call++) await apply(100)
    expect(inLog).toEqual([])
    expect((await results).join(' ')).toMatch(/^(ok ){40,50}(overloaded ?)+$/)
  })

  it('grows for a distant cluster that keeps up, and keeps its size while the node is idle', async () => {
    const { inLog, apply, load } = setUp()
    const first = load(60)
    while (inLog.length > 0) for (let left = inLog.length, ms = 200; left > 0; left--, ms = 0) await apply(ms)
    expect(new Set(await first)).toEqual(new Set(['ok']))
    await apply(60_000)
    void load(40)
    expect(inLog).toHaveLength(40)
  })

  it.each([
    [1500, 35],
    [400, 18],
    [200, 9],
    [50, 5],
  ])(
    'has, for calls with %i ms left, room for %i thousand keys after it has grown',
    async (deadline, calls) => {
      const { inLog, apply, load } = setUp()
      void load(1, { keyCount: 30_000 })
      await apply()
      void load(40, { deadline })
      expect(inLog).toHaveLength(calls)
    },
  )

  it('stays narrow for waiting calls that have little time left', async () => {
    const { inLog, apply, load } = setUp()
    void load(1, { keyCount: 30_000 })
    await apply()
    await apply(10_000)
    void load(40, { deadline: 10_400 })
    await apply()
    expect(inLog).toHaveLength(19)
  })

  it('narrows for a call while it waits', async () => {
    const { inLog, apply, load } = setUp()
    void load(1, { keyCount: 30_000 })
    await apply()
    void load(40, { deadline: 500 })
    expect(inLog).toHaveLength(23)
    for (const ms of [100, ...Array(10).fill(0)]) await apply(ms, new TrivetError('no-leader', ''))
    expect(inLog).toHaveLength(15)
  })

  it('refuses no call because of a slow call that failed', async () => {
    const { proposed, apply, load } = setUp()
    void load(6)
    await apply(3000, new TrivetError('no-leader', ''))
    expect(proposed).toHaveLength(6)
  })

  it('refuses no call because of a slow call that ended before the node was idle', async () => {
    const { control, apply, load } = setUp()
    void load(1)
    await apply(4000)
    void load(7)
    control.tick(4000)
    expect(control.waitingCount).toBe(1)
  })

  it('refuses a call with little time before its deadline, although an older call still waits', async () => {
    const { control, apply, load } = setUp()
    void load(1, { keyCount: 1 })
    void load(6)
    await apply(1000)
    const late = load(1, { deadline: 1000 + 1200 })
    control.tick(2000)
    expect(control.waitingCount).toBe(1)
    expect(await late).toEqual(['overloaded'])
  })

  it('keeps neither the place nor the bytes of a call whose client has hung up', async () => {
    const { control, execute, load } = setUp({ maxBytes: 1200 })
    const client = new AbortController()
    const write = (signal?: AbortSignal) =>
      void execute([set('a', 'v'.repeat(1000))], { keyCount: 1000, signal }).catch(() => 'hung up')
    void load(5)
    write(client.signal)
    client.abort()
    write(client.signal)
    expect(control.waitingCount).toBe(0)
    for (let call = 0; call < 3; call++) write()
    expect(control.waitingCount).toBe(2)
  })

  it('refuses requests that wait to be decoded when their time is up, or the node stops', async () => {
    const { control, load } = setUp()
    void load(5)
    const codes = [1000, 5000].map((deadline) =>
      control.waitForBulkRoom({ deadline }).catch(({ code }) => code),
    )
    control.tick(800)
    control.close(new TrivetError('shutting-down', ''))
    expect(control.waitingCount).toBe(0)
    expect(await Promise.all(codes)).toEqual(['overloaded', 'shutting-down'])
  })

  it('lets the next request be decoded without a tick, when a call starts or a request arrives', async () => {
    const { control, apply, load } = setUp()
    void load(5)
    for (let request = 0; request < 4; request++) void control.waitForBulkRoom({ deadline: 5000 })
    await apply()
    expect(control.waitingCount).toBe(3)
    void load(1, { keyCount: 50 })
    expect(control.waitingCount).toBe(2)
    void control.waitForBulkRoom({ deadline: 5000 })
    expect(control.waitingCount).toBe(2)
  })

  it('does not grow beyond the time of its calls during a long flood', async () => {
    const { inLog, apply, load } = setUp()
    void load(1)
    await apply(50)
    // Two calls arrive while one is applied. A call with over nine calls before it misses its deadline.
    let mostInLog = 0
    for (let now = 50; now < 20_000; now += 50) {
      void load(2, { deadline: now + 500 })
      mostInLog = Math.max(mostInLog, inLog.length)
      await apply(50)
    }
    expect(mostInLog).toBeLessThanOrEqual(10)
  })

  it('slows no calls near their deadline after the distance has grown during a flood', async () => {
    const { inLog, apply, load } = setUp()
    void load(2)
    await apply(100)
    // The second call stays in the window.
    inLog.length = 0
    for (let now = 100; now < 2100; now += 400) {
      void load(1, { keyCount: 30_000 })
      await apply(400)
    }
    void load(40, { deadline: 2100 + 600 })
    expect(inLog).toHaveLength(40)
  })

  it('is narrow for calls with little time after a flood of calls with much', async () => {
    const { inLog, apply, load } = setUp()
    // The cluster applies a call in 10 ms.
    let now = 0
    void load(100)
    for (; now < 10_000; now += 10) {
      await apply(10)
      void load(1)
    }
    for (; inLog.length > 0; now += 10) await apply(10)
    void load(100, { deadline: now + 300 })
    expect(inLog.length).toBeLessThanOrEqual(30)
  })

  it('shrinks again when a call takes long', async () => {
    const { inLog, apply, load } = setUp()
    void load(1, { keyCount: 20_000 })
    await apply()
    void load(1)
    await apply(4000)
    void load(40)
    expect(inLog).toHaveLength(7)
  })

  it('lets small calls pass, unless an earlier write of their session and key waits', async () => {
    const { proposed, execute, load } = setUp()
    void load(5)
    void execute([set('a', '', inSession(1, 1))], { keyCount: 50, isOrdered: false })
    void execute([set('a', '', inSession(1, 2))], { isOrdered: false })
    void execute([set('small', '')], { keyCount: 49 })
    await nextTurn()
    expect(proposed.slice(5)).toEqual(['small'])
  })

  it("keeps a session's order if the window narrows while a call is admitted", async () => {
    for (let deadline = 740; deadline < 860; deadline++) {
      const { proposed, execute, apply, load } = setUp({ msPerClockReading: 1 })
      void load(1, { keyCount: 30_000 })
      await apply()
      void load(1, { keyCount: 20_000 })
      void execute([set('a', '', inSession(1, 1))], { keyCount: 50, isOrdered: false, deadline })
      void execute([set('a', '', inSession(1, 2)), set('b', '', inSession(1, 3))], { isOrdered: false })
      await nextTurn()
      expect(proposed[2]).not.toBe('a b')
    }
  })

  it('lets requests be decoded only as room appears, and refuses late requests before that', async () => {
    const { control, apply, load } = setUp()
    void load(1, { keyCount: 5000 })
    const events: string[] = []
    for (const deadline of [200, 5001, 5002])
      control.waitForBulkRoom({ deadline }).then(
        () => {
          events.push(`decode ${deadline}`)
          void load(1, { keyCount: 20_000 })
        },
        ({ code }) => events.push(code),
      )
    await apply(100)
    expect(events).toEqual(['overloaded', 'decode 5001'])
    await apply(100)
    expect(events.at(-1)).toBe('decode 5002')
  })

  it.each([
    [1500, 0],
    [400, 1],
  ])('makes, of one request with %i ms left, %i wait before it is decoded', async (deadline, waiting) => {
    const { control, apply, load } = setUp()
    void load(1, { keyCount: 30_000 })
    await apply()
    void load(20)
    void control.waitForBulkRoom({ deadline })
    expect(control.waitingCount).toBe(waiting)
  })

  it('counts a call with an unknown outcome until the node has caught up', async () => {
    const { proposed, caughtUp, apply, load } = setUp()
    void load(6)
    await apply(0, new TrivetError('outcome-unknown', ''))
    expect(proposed).toHaveLength(5)
    caughtUp.resolve()
    await nextTurn()
    expect(proposed).toHaveLength(6)
  })

  it('bounds the bytes and the time of waiting calls, and drops them when their client or the node stops', async () => {
    const { control, load } = setUp({ maxBytes: 1 })
    void load(5)
    const client = new AbortController()
    const abandoned = load(1, { signal: client.signal })
    expect(await load(1)).toEqual(['overloaded'])
    client.abort(new Error('gone'))
    await expect(abandoned).rejects.toThrow('gone')
    const late = load(1)
    control.tick(4000)
    expect(await late).toEqual(['overloaded'])
    const last = load(1)
    control.close(new TrivetError('shutting-down', ''))
    expect(await last).toEqual(['shutting-down'])
  })
})

describe('bulk writes at a follower that applies faster than the leader', () => {
  async function afterLagOf(ms: number) {
    const node = setUp()
    Object.assign(node.progress, { leader: { commitIndex: 10, lastApplied: 5 }, own: 20 })
    await node.apply()
    await node.apply(ms)
    return node
  }

  it.each([
    [800, 5],
    [801, 1],
  ])('have, after a lag of %i ms, room for %i thousand keys', async (ms, calls) => {
    const { inLog, load } = await afterLagOf(ms)
    void load(9)
    expect(inLog).toHaveLength(calls)
  })

  it('have less than 5,000 keys of room near their deadline', async () => {
    const { progress, inLog, apply, load } = await afterLagOf(900)
    void load(1, { keyCount: 30_000 })
    progress.leader = { commitIndex: 30, lastApplied: 20 }
    await apply()
    void load(40, { deadline: 900 + 50 })
    expect(inLog).toHaveLength(3)
  })

  it('are answered at once, but fill the window until the leader has applied them', async () => {
    const { progress, inLog, apply, load } = await afterLagOf(900)
    const first = load(1)
    void load(9)
    progress.leader = { commitIndex: 30, lastApplied: 19 }
    await apply(100)
    expect([await first, inLog.length]).toEqual([['ok'], 0])
    progress.leader = { commitIndex: 30, lastApplied: 20 }
    progress.own = 30
    await apply(100)
    expect(inLog).toHaveLength(1)
  })

  it('fill the window until the leader has applied them, also if their outcome is unknown', async () => {
    const { progress, proposed, caughtUp, apply, load } = await afterLagOf(900)
    void load(2)
    caughtUp.resolve()
    await apply(0, new TrivetError('outcome-unknown', ''))
    expect(proposed).toHaveLength(1)
    progress.leader = { commitIndex: 30, lastApplied: 20 }
    await apply()
    expect(proposed).toHaveLength(2)
  })

  it('keep the whole window when a leader that has caught up is busy again', async () => {
    const { progress, inLog, apply, load } = await afterLagOf(900)
    for (const [commitIndex, lastApplied] of [
      [20, 10],
      [20, 20],
      [30, 20],
    ] as const) {
      progress.leader = { commitIndex, lastApplied }
      await apply(500)
    }
    void load(9)
    expect(inLog).toHaveLength(5)
  })

  it.each([
    ['has caught up', [{ commitIndex: 10, lastApplied: 10 }]],
    ['is unknown', [undefined]],
    ['applies in time again', [10, 12].map((lastApplied) => ({ commitIndex: lastApplied + 2, lastApplied }))],
  ])('get the whole window back when the leader %s', async (_, statuses) => {
    const { progress, proposed, apply, load } = await afterLagOf(900)
    void load(9)
    await apply(100)
    for (progress.leader of statuses) await apply(100)
    expect(proposed.length).toBeGreaterThanOrEqual(7)
  })
})

describe('a flood of bulk writes', () => {
  it('holds up no team that has fewer than 1,000 keys under way', async () => {
    const { control, proposed, inLog, execute, load } = setUp()
    const write = (key: string) => execute([set(key, '')], { keyCount: 500, team: 'shop' })
    void load(20, { team: 'import' })
    await control.waitForBulkRoom({ deadline: 5000, team: 'shop' })
    const first = write('a')
    inLog.pop()?.(new TrivetError('no-leader', 'No leader'))
    await first
    for (const key of 'bcd') void write(key)
    await nextTurn()
    expect(proposed).toEqual([...'01234abc'])
  })

  it.each(['eve', 'bot'])(
    'includes the large values of %s, who has a quota, and others overtake it',
    async (user) => {
      const { proposed, execute, apply } = setUp()
      const write = (token: string) =>
        void execute([set(token, 'v'.repeat(128_000), { token })], { team: 'users' })
      for (let n = 0; n < 8; n++) write(user)
      for (const token of ['ann', 'admin', 'admin']) write(token)
      await nextTurn()
      expect(proposed).toEqual([...Array(5).fill(user), 'ann', 'admin', 'admin'])
      await apply()
      expect(proposed.at(-1)).toBe(user)
    },
  )

  it.each([
    ['the bytes of all its commands', [64_000, 64_000], 2],
    ['its keys, if those are more', [6400], 1000],
    ['not both its keys and its bytes', [128_000], 1000],
  ])("counts, of a quota user's call, %s", (_, sizes, keyCount) => {
    const { proposed, execute } = setUp()
    const commands = sizes.map((size) => set('k', 'v'.repeat(size), { token: 'eve' }))
    for (let n = 0; n < 8; n++) void execute(commands, { keyCount })
    expect(proposed).toHaveLength(5)
  })

  it("gets at most 5,000 keys of room from a quota user's large value", async () => {
    const { inLog, execute, apply, load } = setUp()
    void execute([set('k', 'v'.repeat(1_000_000), { token: 'eve' })])
    await apply()
    void load(40)
    expect(inLog).toHaveLength(10)
  })

  it('from many teams fills at most twice the window', async () => {
    const { proposed, inLog, load } = setUp()
    for (let team = 0; team < 20; team++) void load(1, { team: `${team}` })
    await nextTurn()
    expect(proposed).toHaveLength(10)
    inLog.pop()?.(new TrivetError('no-leader', 'No leader'))
    await nextTurn()
    expect(proposed).toHaveLength(10)
    void load(2, { team: 'late' })
    expect(proposed).toHaveLength(11)
  })

  it('from many teams gets back the room of an applied call that overtook, and both windows grow', async () => {
    const { proposed, inLog, load } = setUp()
    for (let team = 0; team < 20; team++) void load(1, { team: `${team}`, deadline: 60_000 })
    inLog.pop()?.()
    await nextTurn()
    expect(proposed).toHaveLength(10 + 1)
    for (let team = 20; team < 30; team++) void load(1, { team: `${team}` })
    expect(proposed).toHaveLength(10 + 1 + 2)
  })

  it('with little time left also waits for the keys of a team that has overtaken it', async () => {
    const { control, apply, load } = setUp()
    void load(1, { keyCount: 30_000 })
    await apply()
    void load(19, { team: 'import', deadline: 400 })
    void load(1, { team: 'shop' })
    await apply(0, new TrivetError('no-leader', 'No leader'))
    expect(control.waitingCount).toBe(1)
    await apply(0, new TrivetError('no-leader', 'No leader'))
    expect(control.waitingCount).toBe(0)
  })

  it('loses no room to a team that overtakes because its call has little time left', async () => {
    const { proposed, apply, load } = setUp()
    void load(1, { keyCount: 30_000 })
    await apply()
    void load(1, { keyCount: 20_000, team: 'import' })
    void load(1, { keyCount: 10_000, team: 'shop', deadline: 400 })
    void load(40, { team: 'import' })
    expect(proposed.slice(3)).toHaveLength(15)
  })

  it('lets no request overtake a request of its own team that waits to be decoded', async () => {
    const { control, inLog, load } = setUp()
    void load(5, { team: 'import' })
    void load(1, { team: 'shop' })
    void control.waitForBulkRoom({ deadline: 5000, team: 'shop' })
    inLog.pop()?.(new TrivetError('no-leader', 'No leader'))
    await nextTurn()
    void control.waitForBulkRoom({ deadline: 5000, team: 'shop' })
    expect(control.waitingCount).toBe(2)
  })

  it('lets a team overtake again once its waiting call has hung up', async () => {
    const { proposed, inLog, load } = setUp()
    const client = new AbortController()
    void load(5, { team: 'import' })
    const abandoned = load(2, { team: 'shop', signal: client.signal })
    client.abort(new Error('gone'))
    await expect(abandoned).rejects.toThrow('gone')
    inLog.pop()?.(new TrivetError('no-leader', 'No leader'))
    await nextTurn()
    void load(2, { team: 'shop' })
    expect(proposed).toEqual([...'0123400'])
  })

  it('from many teams that keep overtaking starves no call that waits', async () => {
    const { proposed, execute, apply, load } = setUp()
    for (let team = 0; team < 10; team++) void load(1, { team: `${team}` })
    void execute([set('waiting', '')], { keyCount: 1000, team: 'shop' })
    for (let team = 0; team < 10; team++) {
      await apply(200)
      void load(1, { team: `${team}` })
    }
    expect(proposed).toContain('waiting')
  })
})

describe('a flood of small writes', () => {
  async function flooded(delayMs: number, calls = 256) {
    const node = setUp()
    node.setTime(-10_000)
    void node.load(calls + 1, { keyCount: 1 })
    node.progress.delayMs = delayMs
    // Apply has advanced within its batch long ago, so the delay is no stall.
    node.progress.lastApplied = 1
    await node.apply()
    node.setTime(0)
    const admits = (command: Command = set('k', ''), options: Partial<WaitOptions> = {}) => {
      const before = node.proposed.length
      void node.execute([command], options)
      return node.proposed.length > before
    }
    return { ...node, admits }
  }

  it.each([
    { calls: 255, delayMs: 9000, deadline: 5000, isAdmitted: true },
    { calls: 256, delayMs: 2250, deadline: 5000, isAdmitted: true },
    { calls: 256, delayMs: 2251, deadline: 5000, isAdmitted: false },
    { calls: 256, delayMs: 9000, deadline: 60_000, isAdmitted: true },
    { calls: 256, delayMs: 400, deadline: 100, isAdmitted: true },
  ])(
    'is refused by its open calls and the delay of apply: %j',
    async ({ calls, delayMs, deadline, isAdmitted }) => {
      expect((await flooded(delayMs, calls)).admits(undefined, { deadline })).toBe(isAdmitted)
    },
  )

  it('is held to a short delay, until nothing was refused for 5 s', async () => {
    const { progress, apply, admits } = await flooded(3000, 300)
    expect(admits()).toBe(false)
    progress.delayMs = 401
    expect(admits()).toBe(false)
    await apply(5000)
    expect(admits()).toBe(true)
  })

  it('may double its open calls with each round trip after apply has caught up, and is free after 1 s', async () => {
    const { progress, inLog, apply, admits } = await flooded(3000, 1000)
    const admittedAfterRoundTrip = async (ms: number) => {
      progress.delayMs = 0
      for (const end of inLog.splice(0)) end()
      await apply(ms)
      return Array.from({ length: 1500 }).filter(() => admits()).length
    }
    expect(admits()).toBe(false)
    for (const calls of [256, 512, 1024]) expect(await admittedAfterRoundTrip(100)).toBe(calls)
    progress.delayMs = 401
    expect(admits()).toBe(false)
    expect(await admittedAfterRoundTrip(999)).toBe(256)
    expect(await admittedAfterRoundTrip(1)).toBe(1500)
  })

  it('is not held to a short delay because of an impatient call, or of another team', async () => {
    const { progress, admits } = await flooded(1000)
    expect([admits(undefined, { deadline: 1000 }), admits()]).toEqual([false, true])
    progress.delayMs = 3000
    for (let n = 0; n <= 256; n++) expect(admits(set('k', '', { token: 'ann' }))).toBe(n < 256)
    progress.delayMs = 1000
    expect(admits()).toBe(true)
  })

  it('gets the room of an applied call back', async () => {
    const { apply, admits } = await flooded(3000)
    await apply()
    expect([admits(), admits()]).toEqual([true, false])
  })

  it('counts a call whose client has hung up until apply has passed it', async () => {
    let now = 0
    const limit = new FloodLimit({
      applyDelayMs: () => 3000,
      lastApplied: () => 1,
      clock: { monotonic: () => now },
    })
    limit.tick(0)
    for (let n = 0; n < 256; n++) limit.track('shop', Promise.reject(new Error('hung up')))
    await nextTurn()
    now = 2999
    expect(limit.refuse('shop', 5000)).toBeDefined()
    limit.tick(3000)
    expect(limit.refuse('shop', 5000)).toBeUndefined()
  })

  it('costs no other team a write, and its own team no lease or lock', async () => {
    const { admits } = await flooded(3000)
    const token = tokens.admin.hash
    const touch = (key: string): Command => ({
      type: 'touch',
      token,
      store: 'default',
      key: bytes(key),
      ttl: 1000,
      conditions: [],
    })
    const renewal: Command = { type: 'renewLease', token, lease: 'a'.repeat(32) }
    const commands = [
      set('k', '', { token: 'ann' }),
      renewal,
      touch('job/.lock/1'),
      touch('job'),
      set('job/.lock/2', ''),
    ]
    expect(commands.map((command) => admits(command))).toEqual([true, true, true, false, false])
  })

  it('gets the room of a call with an unknown outcome back only when apply has passed that call', async () => {
    const { control, apply, admits } = await flooded(3000)
    await apply(0, new TrivetError('outcome-unknown', ''))
    control.tick(2999)
    expect(admits()).toBe(false)
    control.tick(3000)
    expect(admits()).toBe(true)
  })
})

// Tests a node's pending proposals: their numbers, their retries, and which of them may have entered a log.

import { describe, expect, it } from 'vitest'
import type { CommandResult } from '../../../src/node/node-api.ts'
import { onlyResult } from '../../../src/node/writes/calls.ts'
import { PendingProposals } from '../../../src/node/writes/pending-proposals.ts'
import type { ErrorCode } from '../../../src/protocol/errors.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'

const executed: CommandResult = {
  outcome: { type: 'set', revision: 1, created: true, changed: true },
  revision: 1,
  timing: { forward: 0, queue: 0, fsync: 0, quorum: 0, apply: 0 },
}

function setUp(options: { maxWaitingBytes?: number; maxUnansweredBytes?: number } = {}) {
  const clock = { now: 0 }
  const log = { applied: 0, freeQueueBytes: Number.POSITIVE_INFINITY }
  const commands = new PendingProposals({
    self: 'a',
    maxWaitingBytes: options.maxWaitingBytes ?? 1000,
    maxUnansweredBytes: options.maxUnansweredBytes ?? 10_000,
    freeQueueBytes: () => log.freeQueueBytes,
    appliedIndex: () => log.applied,
    inquireAfterMs: 1000,
    clock: { ...realClock, monotonic: () => clock.now },
  })
  commands.setIncarnation(7)
  const add = (size = 10, deadline = 5000, signal?: AbortSignal) =>
    addBytes(new Uint8Array(size), deadline, signal)
  const addBytes = (bytes: Uint8Array, deadline = 5000, signal?: AbortSignal) => {
    const promise = commands.addMany([bytes], { deadline, signal }).then(onlyResult)
    // Needed because the promise may reject before the test awaits it.
    promise.catch(() => {})
    return promise
  }
  /** Simulates that the leader refuses the attempt with this number. */
  const refuse = (attempt: number, code: ErrorCode, numbers = [1], after?: number) =>
    commands.handleRefusal({ from: 'leader', attempt, numbers, code, after })
  const asked = () => commands.nextInquiry()?.batch.commands.map((command) => command.number) ?? []
  const taken = () => commands.take(1000)?.batch.commands.map((command) => command.number) ?? []
  return { clock, log, commands, add, addBytes, taken, asked, refuse }
}

/**
 * Simulates a new leader that lacks the commands of the first attempt. It says so in response to the second
 * attempt, which is an inquiry.
 */
function sendAgain(commands: PendingProposals, refuse: (attempt: number, code: ErrorCode) => void): void {
  commands.resend()
  commands.nextInquiry()
  refuse(2, 'not-found')
}

describe("a node's commands that wait to be committed", () => {
  it('numbers commands from 1, and sends them in order with the ids of this node and its process', () => {
    const { commands, add } = setUp()
    add()
    add()
    expect(commands.take(1000)?.batch).toMatchObject({
      peer: 'a',
      incarnation: 7,
      acked: 0,
      commands: [{ number: 1 }, { number: 2 }],
    })
    expect(commands.take(1000)).toBeUndefined()
  })

  it('fails a sent command with outcome-unknown, instead of resending it, if the sender id that deduplicates it changes (rule 16)', async () => {
    const { commands, add, asked } = setUp()
    const sent = add()
    commands.take(1000)
    add()
    commands.setIncarnation(undefined)
    expect(commands.take(1000)).toBeUndefined()
    commands.setIncarnation(8)
    commands.resend()
    expect(asked()).toEqual([])
    expect(commands.take(1000)?.batch).toMatchObject({ incarnation: 8, commands: [{ number: 2 }] })
    await expect(sent).rejects.toMatchObject({ code: 'outcome-unknown' })
  })

  it('sends commands in batches of about the requested size, with at least one command each', () => {
    const { commands, add } = setUp()
    for (let count = 0; count < 3; count++) add(10)
    expect(commands.take(25)?.batch.commands).toHaveLength(2)
    expect(commands.take(1)?.batch.commands).toHaveLength(1)
  })

  it('tells the leader that commands up to a number are finished only when every one of them has its result', async () => {
    const { commands, add, taken } = setUp()
    const first = add()
    const second = add()
    taken()
    commands.deliverAppliedResult(2, executed)
    await second
    expect(commands.answeredUpToNumber).toBe(0)
    commands.deliverAppliedResult(1, executed)
    await first
    expect(commands.answeredUpToNumber).toBe(2)
    add()
    expect(commands.take(1000)?.batch.acked).toBe(2)
  })

  it('asks a new leader about sent commands, and resends a missing command with the same number', () => {
    const { commands, add, taken, asked, refuse } = setUp()
    add()
    add()
    expect(taken()).toEqual([1, 2])
    commands.resend()
    expect(taken()).toEqual([])
    expect(asked()).toEqual([1, 2])
    refuse(2, 'not-found', [2])
    expect(taken()).toEqual([2])
    expect(asked()).toEqual([])
  })

  it('asks the leader about an unanswered command every second, without resending its bytes', () => {
    const { clock, commands, add, taken, asked } = setUp()
    add()
    taken()
    clock.now = 999
    commands.tick()
    expect(asked()).toEqual([])
    for (clock.now = 1000; clock.now < 5000; clock.now += 1000) {
      commands.tick()
      expect(asked()).toEqual([1])
      expect(taken()).toEqual([])
    }
  })

  it("resends a command that the leader cannot find, but only after applying the log up to the index in the leader's reply", () => {
    const { log, commands, add, taken, refuse } = setUp()
    add()
    taken()
    commands.resend()
    commands.nextInquiry()
    refuse(2, 'not-found', [1], 7)
    commands.tick()
    expect(taken()).toEqual([])
    log.applied = 7
    commands.tick()
    expect(taken()).toEqual([1])
  })

  it('resends a command if the leader refuses the question whether it has the command', () => {
    const { commands, add, taken, refuse } = setUp()
    add()
    taken()
    commands.resend()
    commands.nextInquiry()
    refuse(2, 'invalid-request')
    expect(taken()).toEqual([1])
  })

  it('resends a command at the next tick if a non-leader has refused it', () => {
    const { commands, add, taken, refuse } = setUp()
    add()
    taken()
    refuse(1, 'no-leader')
    expect(taken()).toEqual([])
    commands.tick()
    expect(taken()).toEqual([1])
  })

  it('fails a command that was never sent with no-leader at its deadline, because it has no effect (rule 17)', async () => {
    const { clock, commands, add } = setUp()
    const promise = add(10, 100)
    clock.now = 100
    commands.tick()
    await expect(promise).rejects.toMatchObject({ code: 'no-leader', outcome: 'none' })
  })

  it('fails a command that was sent and not refused with outcome-unknown at its deadline (rule 17)', async () => {
    const { clock, commands, add, taken } = setUp()
    const promise = add(10, 100)
    taken()
    clock.now = 100
    commands.tick()
    await expect(promise).rejects.toMatchObject({ code: 'outcome-unknown', outcome: 'unknown' })
  })

  it('a command that every node has refused fails with no-leader, because no log has it', async () => {
    const { clock, commands, add, taken, refuse } = setUp()
    const promise = add(10, 100)
    taken()
    refuse(1, 'no-leader')
    commands.tick()
    taken()
    refuse(2, 'no-leader')
    clock.now = 100
    commands.tick()
    await expect(promise).rejects.toMatchObject({ code: 'no-leader', outcome: 'none' })
  })

  it('fails a command with outcome-unknown if one node refused it but another may have logged it (rule 17)', async () => {
    const { clock, commands, add, taken, refuse } = setUp()
    const promise = add(10, 100)
    taken()
    sendAgain(commands, refuse)
    taken()
    refuse(3, 'overloaded')
    expect(taken()).toEqual([])
    clock.now = 100
    commands.tick()
    await expect(promise).rejects.toMatchObject({ code: 'outcome-unknown' })
  })

  it('a command fails with no-leader once all its sends were refused, whatever the order of the refusals', async () => {
    const { clock, commands, add, taken, refuse } = setUp()
    const promise = add(10, 100)
    taken()
    sendAgain(commands, refuse)
    taken()
    refuse(3, 'no-leader')
    refuse(1, 'no-leader')
    clock.now = 100
    commands.tick()
    await expect(promise).rejects.toMatchObject({ code: 'no-leader' })
  })

  it('ignores a duplicated refusal of the first attempt after the command has been resent', async () => {
    const { clock, commands, add, taken, refuse } = setUp()
    const promise = add(10, 100)
    taken()
    refuse(1, 'no-leader')
    commands.tick()
    expect(taken()).toEqual([1])
    refuse(1, 'overloaded')
    clock.now = 100
    commands.tick()
    await expect(promise).rejects.toMatchObject({ code: 'outcome-unknown' })
  })

  it('reports outcome-unknown despite a refusal if the leader disconnected in between, because it may have logged the command', async () => {
    const { clock, commands, add, taken, refuse } = setUp()
    const promise = add(10, 100)
    taken()
    commands.disconnected('leader')
    refuse(1, 'overloaded')
    expect(commands.size).toBe(1)
    clock.now = 100
    commands.tick()
    await expect(promise).rejects.toMatchObject({ code: 'outcome-unknown' })
  })

  it('lets garbage collection commands bypass a full queue, up to a higher limit (rule 27)', async () => {
    const { log, add, addBytes, taken } = setUp({ maxWaitingBytes: 20, maxUnansweredBytes: 20 })
    const trim = encodeCommand({ type: 'trimHistory', store: 1, maxBytes: 2 ** 40 })
    add(20)
    log.freeQueueBytes = 0
    await expect(add()).rejects.toMatchObject({ code: 'overloaded' })
    addBytes(trim)
    await expect(addBytes(trim)).rejects.toMatchObject({ code: 'overloaded' })
    expect(taken()).toEqual([1, 2])
  })

  it("fails a command with the leader's error code if the leader has refused its only attempt", async () => {
    const { commands, add, taken, refuse } = setUp()
    const promise = add()
    taken()
    refuse(1, 'overloaded')
    await expect(promise).rejects.toMatchObject({ code: 'overloaded' })
    expect(commands.size).toBe(0)
  })

  it('refuses a command with not-ready, before logging it, if some member cannot read its format yet', async () => {
    const { commands, addBytes } = setUp()
    const old = addBytes(Uint8Array.of(0x91, 1))
    const tooNew = addBytes(Uint8Array.of(0x91, 2))
    expect(commands.take(1000, 1)?.batch.commands.map(({ number }) => number)).toEqual([1])
    await expect(tooNew).rejects.toMatchObject({ code: 'not-ready', retryable: true, outcome: 'none' })
    commands.deliverAppliedResult(1, executed)
    await expect(old).resolves.toBe(executed)
  })

  it('reports outcome-unknown, not a refusal, for a command that some member cannot read if it may already be in a log', async () => {
    const { clock, commands, addBytes, refuse } = setUp()
    const promise = addBytes(Uint8Array.of(0x91, 2), 100)
    commands.take(1000)
    sendAgain(commands, refuse)
    expect(commands.take(1000, 1)).toBeUndefined()
    clock.now = 100
    commands.tick()
    await expect(promise).rejects.toMatchObject({ code: 'outcome-unknown' })
  })

  it('treats a command whose message could not be sent as never sent', async () => {
    const { clock, commands, add } = setUp()
    const promise = add(10, 100)
    const batch = commands.take(1000)
    if (batch === undefined) throw new Error('nothing was taken')
    commands.putBack(batch)
    clock.now = 100
    commands.tick()
    await expect(promise).rejects.toMatchObject({ code: 'no-leader' })
  })

  it('refuses a command when too many bytes wait to be sent, and names the limit in the error (rule 25)', async () => {
    const { commands, add } = setUp({ maxWaitingBytes: 100 })
    add(60)
    await expect(add(60)).rejects.toMatchObject({ code: 'overloaded', limit: 100, actual: 120 })
    expect(commands.size).toBe(1)
  })

  it('refuses a command when too many bytes wait for their results, but accepts one large command alone', async () => {
    const { commands, add, taken } = setUp({ maxUnansweredBytes: 100 })
    const large = add(300)
    taken()
    await expect(add(1)).rejects.toMatchObject({ code: 'overloaded', limit: 100, actual: 301 })
    commands.deliverAppliedResult(1, executed)
    await large
    add(1)
    expect(taken()).toEqual([2])
  })

  it('refuses a command as overloaded at once if this node is the leader and its log has no capacity left', async () => {
    const { log, commands, add } = setUp()
    log.freeQueueBytes = 0
    await expect(add(1)).rejects.toMatchObject({ code: 'overloaded', outcome: 'none' })
    expect(commands.size).toBe(0)
  })

  it('releases the queued bytes of a command that times out in the queue', async () => {
    const { clock, commands, add, taken } = setUp({ maxWaitingBytes: 100 })
    const late = add(90, 50)
    clock.now = 50
    commands.tick()
    await expect(late).rejects.toMatchObject({ code: 'no-leader' })
    expect(taken()).toEqual([])
    expect(commands.waitingBytes).toBe(0)
  })

  it("rejects an aborted command with the signal's reason, and never sends it", async () => {
    const { add, taken } = setUp()
    const controller = new AbortController()
    const promise = add(10, 5000, controller.signal)
    controller.abort(new Error('enough'))
    await expect(promise).rejects.toThrow('enough')
    expect(taken()).toEqual([])
  })

  it('when the node stops, fails a sent command with outcome-unknown and an unsent one with shutting-down', async () => {
    const { commands, add, taken } = setUp()
    const sent = add()
    taken()
    const waiting = add()
    commands.close()
    await expect(sent).rejects.toMatchObject({ code: 'outcome-unknown' })
    await expect(waiting).rejects.toMatchObject({ code: 'shutting-down' })
  })
})

describe('several commands of one call', () => {
  const many = (commands: PendingProposals, sizes: readonly number[], signal?: AbortSignal) => {
    const promise = commands.addMany(
      sizes.map((size) => new Uint8Array(size)),
      { deadline: 100, signal },
    )
    promise.catch(() => {})
    return promise
  }

  it('resolves a call with the results of all its commands once the last command is decided', async () => {
    const { commands, taken, refuse } = setUp()
    const promise = many(commands, [10, 10, 10])
    expect(taken()).toEqual([1, 2, 3])
    commands.deliverAppliedResult(3, executed)
    refuse(1, 'storage-full', [2])
    expect(await Promise.race([promise, 'waiting'])).toBe('waiting')
    commands.deliverAppliedResult(1, executed)
    expect(await promise).toEqual([
      { value: executed },
      { error: expect.objectContaining({ code: 'storage-full' }) },
      { value: executed },
    ])
    expect(commands.size).toBe(0)
    expect(await many(commands, [])).toEqual([])
  })

  it('refuses the commands of a call individually when the queue is full', async () => {
    const { commands, taken } = setUp({ maxWaitingBytes: 25 })
    const promise = many(commands, [10, 20, 10])
    expect(taken()).toEqual([1, 2])
    for (const number of [1, 2]) commands.deliverAppliedResult(number, executed)
    expect(await promise).toEqual([
      { value: executed },
      { error: expect.objectContaining({ code: 'overloaded', limit: 25, actual: 30 }) },
      { value: executed },
    ])
  })

  it('times out the commands of a call with the same errors as single commands', async () => {
    const { clock, commands, refuse } = setUp()
    const promise = many(commands, [10, 10])
    commands.take(10)
    refuse(1, 'no-leader', [2])
    clock.now = 100
    commands.tick()
    expect(await promise).toEqual([
      { error: expect.objectContaining({ code: 'outcome-unknown' }) },
      { error: expect.objectContaining({ code: 'no-leader' }) },
    ])
  })

  it('drops all commands of a call when its caller aborts', async () => {
    const { commands, taken } = setUp()
    const aborter = new AbortController()
    const promise = many(commands, [10, 10], aborter.signal)
    aborter.abort(new Error('gone'))
    await expect(promise).rejects.toThrow('gone')
    expect(commands.size).toBe(0)
    expect(taken()).toEqual([])
    await expect(many(commands, [10], aborter.signal)).rejects.toThrow('gone')
    expect(commands.size).toBe(0)
  })
})

// The sequence numbers of a client's writes: which write gets which number, what the client acknowledges, and
// which writes must wait.

import { expect, it } from 'vitest'
import { TrivetError } from '../../../src/protocol/errors.ts'
import {
  IdempotencyKeyPerWrite,
  type WaitLimits,
  type WriteId,
  type WriteIdSource,
  WriteSession,
} from '../../../src/sdk/transport/session.ts'

function takeId(source: WriteIdSource, limits: WaitLimits): Promise<WriteId> {
  return new Promise((onWriteId, onFailure) => source.take({ ...limits, onWriteId, onFailure }))
}

function deadlineIn(milliseconds = 5000): { readonly deadline: number } {
  return { deadline: performance.now() + milliseconds }
}

/** A session object that opens the sessions `s1`, `s2` and so on without delay. */
function sessions(): { readonly session: WriteSession; readonly opened: () => number } {
  let opened = 0
  const session = new WriteSession(async () => {
    opened += 1
    return `s${opened}`
  })
  return { session, opened: () => opened }
}

function take(session: WriteSession, count: number): Promise<WriteId[]> {
  return Promise.all(Array.from({ length: count }, () => takeId(session, deadlineIn())))
}

it('opens one session, however many writes begin at once', async () => {
  const { session, opened } = sessions()
  const writeIds = await take(session, 3)
  expect(opened()).toBe(1)
  expect(writeIds.map((writeId) => writeId.header()[1])).toEqual([
    's1; seq=1; acked=0',
    's1; seq=2; acked=0',
    's1; seq=3; acked=0',
  ])
})

it("a write's session header acknowledges the highest sequence number up to which all writes have finished", async () => {
  const { session } = sessions()
  const [first, second, third] = await take(session, 3)
  second?.markWriteEnded()
  expect(third?.header()[1]).toBe('s1; seq=3; acked=0')
  first?.markWriteEnded()
  expect(third?.header()[1]).toBe('s1; seq=3; acked=2')
  third?.markWriteEnded()
  expect((await takeId(session, deadlineIn())).header()[1]).toBe('s1; seq=4; acked=3')
})

it('opens at most four sessions for slow writes, and returns to a session that is free again', async () => {
  const { session, opened } = sessions()
  const slowWrites: (WriteId | undefined)[] = []
  while (slowWrites.length < 4) {
    const [slowWrite, ...others] = await take(session, 1024)
    for (const other of others) other.markWriteEnded()
    slowWrites.push(slowWrite)
  }
  expect([session.tryTake(performance.now()), opened()]).toEqual([undefined, 4])
  slowWrites[1]?.markWriteEnded()
  expect(session.tryTake(performance.now())?.header()[1]).toBe('s2; seq=1025; acked=1024')
})

it('allows 1,024 writes in flight, and starts further writes in order as earlier writes end', async () => {
  const { session } = sessions()
  const open = await take(session, 1024)
  const order: number[] = []
  const waiting = [1, 2, 3].map(async (n) => {
    const writeId = await takeId(session, deadlineIn())
    order.push(n)
    return writeId
  })
  open[1]?.markWriteEnded()
  open[2]?.markWriteEnded()
  // The lowest number is still open, so the window has not moved.
  await expect(takeId(session, deadlineIn(20))).rejects.toMatchObject({
    code: 'deadline-exceeded',
    outcome: 'none',
  })
  open[0]?.markWriteEnded()
  const last = await Promise.all(waiting)
  expect(order).toEqual([1, 2, 3])
  expect(last.map((writeId) => writeId.header()[1])).toEqual(
    [1025, 1026, 1027].map((seq) => `s1; seq=${seq}; acked=3`),
  )
})

it('finishing a write twice does not mark the write 1,024 sequence numbers later as finished', async () => {
  const { session } = sessions()
  const earlier = await take(session, 1024)
  for (const write of earlier) write.markWriteEnded()
  const later = await takeId(session, deadlineIn())
  earlier[0]?.markWriteEnded()
  expect(later.header()[1]).toBe('s1; seq=1025; acked=1024')
})

it('a write that is aborted while it waits for a sequence number does not use up a number', async () => {
  const { session } = sessions()
  const [lowest] = await take(session, 1024)
  const aborter = new AbortController()
  const aborted = takeId(session, { ...deadlineIn(), signal: aborter.signal })
  const next = takeId(session, deadlineIn())
  aborter.abort('enough')
  await expect(aborted).rejects.toBe('enough')
  lowest?.markWriteEnded()
  expect((await next).header()[1]).toBe('s1; seq=1025; acked=1')
})

it('opens exactly one new session when the old session has expired', async () => {
  const { session, opened } = sessions()
  const [first, second] = await take(session, 2)
  first?.markSessionExpired()
  second?.markSessionExpired()
  const writeId = await takeId(session, deadlineIn())
  first?.markSessionExpired()
  expect(writeId.header()[1]).toBe('s2; seq=1; acked=0')
  expect((await takeId(session, deadlineIn())).header()[1]).toBe('s2; seq=2; acked=0')
  expect(opened()).toBe(2)
})

it('the client retries opening its session after a no-leader error, while the waiting write has time left', async () => {
  const refusals = [new TrivetError('no-leader', 'none yet'), new TrivetError('no-leader', 'none yet')]
  const session = new WriteSession(async () => {
    const refusal = refusals.pop()
    if (refusal !== undefined) throw refusal
    return 's3'
  })
  expect((await takeId(session, deadlineIn())).header()[1]).toBe('s3; seq=1; acked=0')
})

it('a new write asks for a session at once after an outage, because fake timers would never end a pause', async () => {
  let asked = 0
  const session = new WriteSession(() => {
    asked += 1
    return Promise.reject(new TrivetError(asked < 3 ? 'no-leader' : 'access-denied', 'no'))
  })
  await expect(takeId(session, deadlineIn())).rejects.toMatchObject({ code: 'access-denied' })
  const next = takeId(session, deadlineIn())
  expect(asked).toBe(4)
  await expect(next).rejects.toMatchObject({ code: 'access-denied' })
})

it('a write fails with the error that kept the session from opening', async () => {
  const codes = ['no-leader', 'access-denied'] as const
  for (const code of codes) {
    let asked = 0
    const session = new WriteSession(() => {
      asked += 1
      return asked === 1 ? Promise.reject(new TrivetError(code, 'no')) : new Promise(() => {})
    })
    await expect(takeId(session, deadlineIn(30))).rejects.toMatchObject({ code })
    expect(asked).toBe(code === 'no-leader' ? 2 : 1)
  }
})

it('a client that uses idempotency keys instead of a session gives each write its own key, the same for every attempt', async () => {
  const keys = new IdempotencyKeyPerWrite()
  const one = await takeId(keys, deadlineIn())
  const other = await takeId(keys, deadlineIn())
  expect(one.header()).toEqual(['Idempotency-Key', expect.stringMatching(/^[0-9a-f]{32}$/)])
  expect(one.header()).toEqual(one.header())
  expect(other.header()).not.toEqual(one.header())
})

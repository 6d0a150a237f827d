// Tests recording a history, storing it as JSON lines, and deriving calls from it.

import { describe, expect, it } from 'vitest'
import { checkLinearizability } from '../../../src/testing/linearizability/checker.ts'
import {
  callsOf,
  History,
  parseHistory,
  serializeHistory,
} from '../../../src/testing/linearizability/history.ts'
import type { Operation } from '../../../src/testing/linearizability/key-value.ts'
import { keyValueModel } from '../../../src/testing/linearizability/key-value.ts'

const operation: Operation = { type: 'set', key: 'k', value: 'v' }

function recorded(): History {
  let time = 0
  const history = new History(() => ++time)
  const first = history.invoke({ client: 'c1', node: 'n1', operation })
  const second = history.invoke({ client: 'c2', node: 'n2', operation: { type: 'get', key: 'k' } })
  first.ok({ type: 'written', version: 1, created: true })
  second.fail('no-leader')
  history.invoke({ client: 'c1', node: 'n3', operation }).info('outcome-unknown')
  history.invoke({ client: 'c2', node: 'n3', operation })
  return history
}

describe('a read with maxStale', () => {
  it.each([
    [100, 'linearizable'],
    [99, 'violation'],
  ])(
    'the checker accepts a stale read only if the write that it missed is no older than maxStale: %d ms, %s',
    (maxStale, verdict) => {
      let now = 0
      const history = new History(() => now)
      const caller = { client: 'c', node: 'n1' }
      history.invoke({ ...caller, operation: { type: 'set', key: 'k', value: 'v' } }).ok({ type: 'written' })
      now = 100
      history.invoke({ ...caller, operation: { type: 'get', key: 'k' }, maxStale }).ok({ type: 'absent' })
      expect(
        checkLinearizability(keyValueModel, callsOf(parseHistory(serializeHistory(history.events)))).type,
      ).toBe(verdict)
    },
  )
})

describe('a history', () => {
  it('a recorded history omits failed calls, and gives calls with an unknown outcome no end time', () => {
    const calls = callsOf(recorded().events)
    expect(calls.map(({ originText, operation: _, ...rest }) => rest)).toEqual([
      { result: { type: 'written', version: 1, created: true }, invokedAt: 0, returnedAt: 2 },
      { result: undefined, invokedAt: 4, returnedAt: Number.POSITIVE_INFINITY },
      { result: undefined, invokedAt: 6, returnedAt: Number.POSITIVE_INFINITY },
    ])
    expect(calls[0]?.originText).toBe('c1 at n1, 1.0–3.0 ms')
  })

  it('a history survives a round trip through its file format', () => {
    const { events } = recorded()
    expect(parseHistory(serializeHistory(events))).toEqual(events)
  })

  it('recording a second result for the same call throws an error', () => {
    const invocation = new History().invoke({ client: 'c', node: 'n', operation })
    invocation.ok({ type: 'written' })
    expect(() => invocation.info('late')).toThrow(/ends twice/)
  })

  it.each([
    ['another format', (text: string) => text.replace('1', '2'), /Line 1/],
    ['a line cut short', (text: string) => text.slice(0, -5), /cut short/],
    ['a line that is not JSON', (text: string) => text.replace('{"type":"ok"', '{'), /Line 4 is not JSON/],
    ['a line that is no event', (text: string) => text.replace('"ok"', '"okay"'), /Line 4 is not an event/],
    [
      'an end without a begin',
      (text: string) => text.replace('"ok","call":0', '"ok","call":9'),
      /Line 4: call 9/,
    ],
  ])('a history file is rejected if it has %s', (_, corrupt, message) => {
    expect(() => parseHistory(corrupt(serializeHistory(recorded().events)))).toThrow(message)
  })
})

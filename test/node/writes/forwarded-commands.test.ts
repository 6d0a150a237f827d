// Tests the leader's queue of commands that other nodes have forwarded.

import { describe, expect, it } from 'vitest'
import { ForwardedCommands } from '../../../src/node/writes/forwarded-commands.ts'
import { LoggedCommands } from '../../../src/node/writes/logged-commands.ts'
import { Log } from '../../../src/raft/log.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import type { CommandBatch } from '../../../src/store/model/commands.ts'

const bytes = encodeCommand({
  type: 'delete',
  token: 't',
  store: 'default',
  key: Buffer.from('k'),
  conditions: [],
})

const configurations = [{ index: 0, configuration: { members: [] } }]

function batch(...numbers: number[]): CommandBatch {
  return { peer: 'b', incarnation: 1, acked: 0, commands: numbers.map((number) => ({ number, bytes })) }
}

describe('commands that followers forward to the leader', () => {
  function setUp() {
    const refusals: [string, number, readonly number[], string, number?][] = []
    const forwarded = new ForwardedCommands((to, { attempt, numbers, code, after }) =>
      refusals.push(after === undefined ? [to, attempt, numbers, code] : [to, attempt, numbers, code, after]),
    )
    let attempts = 0
    const log = new Log(
      { base: { index: 0, term: 1 }, lastIndex: 0, terms: [], configurations, appliedIndex: 0 },
      { cacheBytes: 1000 },
    )
    const loggedCommands = new LoggedCommands(log)
    const leading = {
      freeQueueBytes: 1000,
      maxCommandVersion: 1,
      areDisksFull: false,
      loggedCommands,
      appliedIndex: 7,
    }
    const add = (from: string, of: CommandBatch, freeQueueBytes = 1000) => {
      attempts++
      forwarded.receive(from, { attempt: attempts, batch: of }, { ...leading, freeQueueBytes })
    }
    /** Appends the commands with these numbers to the leader's log. */
    const append = (...numbers: number[]) => {
      const index = log.lastIndex + 1
      log.append([{ type: 'noop', index, term: 1 }])
      loggedCommands.add(index, [batch(...numbers)])
    }
    const nextInquiry = (...numbers: number[]) =>
      add('b', { ...batch(), commands: numbers.map((number) => ({ number, bytes: Buffer.of() })) })
    return { forwarded, refusals, add, leading, append, nextInquiry }
  }

  it('takes forwarded commands from the queue in arrival order, up to about the requested size', () => {
    const { forwarded, add } = setUp()
    for (const number of [1, 2, 3]) add('b', batch(number))
    expect(forwarded.take(bytes.length * 2)).toEqual([batch(1), batch(2)])
    expect(forwarded.take(1)).toEqual([batch(3)])
    expect(forwarded.isEmpty).toBe(true)
    expect(forwarded.bytes).toBe(0)
  })

  it('dequeues no forwarded command if the entry has no space left', () => {
    const { forwarded, add } = setUp()
    add('b', batch(1))
    expect(forwarded.take(0)).toEqual([])
    expect(forwarded.isEmpty).toBe(false)
  })

  it("refuses forwarded commands beyond the queue's limit as overloaded (rule 25)", () => {
    const { forwarded, refusals, add } = setUp()
    add('b', batch(1, 2), bytes.length)
    expect(refusals).toEqual([['b', 1, [1, 2], 'overloaded']])
    expect(forwarded.isEmpty).toBe(true)
  })

  it('refuses forwarded commands that add data while disks are full, but accepts deletes', () => {
    const { forwarded, refusals, leading } = setUp()
    const set = encodeCommand({
      type: 'set',
      token: 't',
      store: 'default',
      key: Buffer.from('another key'),
      value: Buffer.from('v'),
      contentType: 'text/plain',
      conditions: [],
    })
    const mixed = batch(1, 2, 3)
    const commands = mixed.commands.map((command) =>
      command.number === 2 ? { ...command, bytes: set } : command,
    )
    forwarded.receive('b', { attempt: 1, batch: { ...mixed, commands } }, { ...leading, areDisksFull: true })
    expect(refusals).toEqual([['b', 1, [2], 'storage-full']])
    expect(forwarded.take(1000)).toEqual([batch(1, 3)])
  })

  it.each(['if', 'then', 'else'])(
    'holds back a write that follows a refused write only through the %s of a transaction (rule 16)',
    (list) => {
      const { forwarded, refusals, leading } = setUp()
      const at = (key: string) => ({ store: 'default', key: Buffer.from(key) })
      const parts = ['n', 'k'].map((key) => ({
        ...at(key),
        ...(list === 'if' ? { type: 'exists', exists: true } : { type: 'delete' }),
      }))
      const commands = [
        encodeCommand({
          type: 'set',
          token: 't',
          ...at('n'),
          value: Buffer.of(),
          contentType: 'text/plain',
          conditions: [],
        }),
        // biome-ignore lint/suspicious/noThenProperty: the log's name for it; a command is never awaited.
        encodeCommand({ type: 'transaction', token: 't', if: [], then: [], else: [], [list]: parts }),
        bytes,
      ].map((bytes, index) => ({ number: index + 1, bytes }))
      forwarded.receive(
        'b',
        { attempt: 1, batch: { ...batch(), commands } },
        { ...leading, maxCommandVersion: 11, areDisksFull: true },
      )
      expect(refusals).toEqual([
        ['b', 1, [1], 'storage-full'],
        ['b', 1, [2, 3], 'no-leader'],
      ])
    },
  )

  it('refuses a forwarded command that cannot be decoded, because it would stop every node', () => {
    const { refusals, add } = setUp()
    add('b', { ...batch(1), commands: [{ number: 1, bytes: Buffer.from('garbage') }] })
    expect(refusals).toEqual([['b', 1, [1], 'invalid-request']])
  })

  it('refuses a command whose format some member cannot read yet, and accepts a later write of its key only in the next message (rule 21)', () => {
    const { forwarded, refusals, add } = setUp()
    // The second byte is the version.
    const doctored = Buffer.from(bytes)
    doctored[1] = 2
    add('b', { ...batch(1), commands: [{ number: 1, bytes: doctored }, ...batch(2).commands] })
    expect(refusals).toEqual([
      ['b', 1, [1], 'not-ready'],
      ['b', 1, [2], 'no-leader'],
    ])
    add('b', batch(2))
    expect(forwarded.take(1000)).toEqual([batch(2)])
  })

  it('refuses a command in a format version that the leader itself does not know as invalid', () => {
    const { forwarded, refusals, leading } = setUp()
    const doctored = Buffer.from(bytes)
    doctored[1] = 99
    const sent = { attempt: 1, batch: { ...batch(1), commands: [{ number: 1, bytes: doctored }] } }
    forwarded.receive('b', sent, { ...leading, maxCommandVersion: 100 })
    expect(refusals).toEqual([['b', 1, [1], 'invalid-request']])
  })

  it('accepts a forwarded message once, and silently ignores its duplicates', () => {
    const { forwarded, refusals, leading } = setUp()
    const sent = { attempt: 5, batch: batch(1) }
    forwarded.receive('b', sent, leading)
    forwarded.receive('b', sent, leading)
    forwarded.receive('b', { attempt: 4, batch: batch(2) }, leading)
    // This node no longer leads, but may have put the commands into its log earlier.
    forwarded.receive('b', sent, undefined)
    expect(forwarded.take(1000)).toEqual([batch(1)])
    expect(refusals).toEqual([])
  })

  it('does not mistake the commands of a restarted sender for duplicates (rule 16)', () => {
    const { forwarded, leading } = setUp()
    forwarded.receive('b', { attempt: 5, batch: batch(1) }, leading)
    const later = { ...batch(1), incarnation: 2 }
    forwarded.receive('b', { attempt: 1, batch: later }, leading)
    forwarded.receive('b', { attempt: 9, batch: batch(2) }, leading)
    expect(forwarded.take(1000)).toEqual([batch(1), later])
  })

  it("neither queues nor refuses forwarded commands that are already in the leader's log", () => {
    const { forwarded, refusals, add, append } = setUp()
    append(1, 2, 4)
    add('b', batch(1, 2))
    add('b', batch(2, 3, 4), bytes.length)
    expect(forwarded.take(1000)).toEqual([batch(3)])
    expect(refusals).toEqual([])
  })

  it('tells a follower that asks about its unanswered commands which of them the leader has neither queued nor logged', () => {
    const { refusals, add, append, nextInquiry } = setUp()
    append(1)
    add('b', batch(2))
    nextInquiry(1, 2)
    expect(refusals).toEqual([])
    nextInquiry(1, 2, 3)
    expect(refusals).toEqual([['b', 3, [3], 'not-found', 7]])
  })

  it('refuses all queued forwarded commands with no-leader when leadership ends', () => {
    const { forwarded, refusals, add } = setUp()
    add('b', batch(1))
    add('c', batch(5))
    forwarded.refuseAll()
    expect(refusals).toEqual([
      ['b', 1, [1], 'no-leader'],
      ['c', 2, [5], 'no-leader'],
    ])
    expect(forwarded.bytes).toBe(0)
  })
})

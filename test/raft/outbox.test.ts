// Tests the outbox's only rule: a promise (a vote or an acknowledgement) is sent only after the state that it
// depends on is durable.

import { expect, it } from 'vitest'
import { Log } from '../../src/raft/log.ts'
import { Outbox, type SaveAction } from '../../src/raft/outbox.ts'
import type { HardState, Message } from '../../src/raft/types.ts'
import { configurationOf, RaftDisk } from './raft-node.ts'

const start: HardState = { term: 1, votedFor: undefined }

function boxOf(): { box: Outbox; log: Log } {
  const disk = new RaftDisk(configurationOf(['a', 'b', 'c']), [], start)
  const log = new Log(disk.recover(), { cacheBytes: 1000 })
  return { box: new Outbox({ self: 'a', hardState: start, saveStallTicks: 3 }, log), log }
}

const vote = (to: string): Message => ({
  type: 'vote',
  from: 'a',
  to,
  term: 2,
  preVote: false,
  askedTerm: 2,
  granted: true,
})

const appended = (matchIndex: number, more: { to?: string; term?: number } = {}): Message => ({
  type: 'appended',
  from: 'a',
  to: 'b',
  term: 1,
  matchIndex,
  ...more,
})

function begin(box: Outbox, hardState: HardState = start): SaveAction {
  const action = box.nextSave(hardState)
  if (action === undefined) throw new Error('There is something to save')
  return action
}

it('holds a vote back until it is written to disk, while other messages are sent at once', () => {
  const { box } = boxOf()
  box.sendAfterSave(vote('b'))
  box.send(vote('c'))
  const action = begin(box, { term: 2, votedFor: 'b' })
  expect(action.hardState).toEqual({ term: 2, votedFor: 'b' })
  expect(box.takeMessages()).toEqual([vote('c')])
  expect(box.onSaved(action)).toEqual([])
  expect(box.takeMessages()).toEqual([vote('b')])
})

it('holds back the acknowledgement of an entry that arrived during a disk write until the next write is durable', () => {
  const { box, log } = boxOf()
  log.append([{ type: 'noop', index: 1, term: 1 }])
  const first = begin(box)
  log.append([{ type: 'noop', index: 2, term: 1 }])
  box.sendAfterSave(appended(2))
  expect(box.nextSave(start)).toBeUndefined()
  box.onSaved(first)
  expect(box.takeMessages()).toEqual([])
  expect(log.savedIndex).toBe(1)
  box.onSaved(begin(box))
  expect(box.takeMessages()).toEqual([appended(2)])
  expect(log.savedIndex).toBe(2)
})

it('sends an acknowledgement at once if the state that it depends on is already durable', () => {
  const { box } = boxOf()
  box.sendAfterSave(appended(0))
  expect(box.nextSave(start)).toBeUndefined()
  expect(box.takeMessages()).toEqual([appended(0)])
})

it("hands a candidate's own vote back for counting once it is on disk, instead of sending it (rule 5)", () => {
  const { box } = boxOf()
  box.sendAfterSave(vote('a'))
  expect(box.onSaved(begin(box, { term: 2, votedFor: 'a' }))).toEqual([vote('a')])
  expect(box.takeMessages()).toEqual([])
})

it('merges queued acknowledgements to the same leader and term into one that has the highest index', () => {
  const { box } = boxOf()
  box.sendAfterSave(appended(4))
  box.sendAfterSave(appended(7))
  box.sendAfterSave(appended(5))
  box.sendAfterSave(appended(9, { to: 'c' }))
  box.sendAfterSave(appended(2, { term: 2 }))
  box.nextSave(start)
  expect(box.takeMessages()).toEqual([appended(7), appended(9, { to: 'c' }), appended(2, { term: 2 })])
})

it('reports a stalled disk once a write exceeds the time limit, until a write succeeds', () => {
  const { box } = boxOf()
  for (let tick = 0; tick < 9; tick++) box.tick()
  expect(box.isSaveStalled).toBe(false)
  const action = begin(box, { term: 2, votedFor: undefined })
  box.tick()
  box.tick()
  expect(box.isSaveStalled).toBe(false)
  box.tick()
  expect(box.isSaveStalled).toBe(true)
  box.onSaved(action)
  expect(box.isSaveStalled).toBe(false)
})

import { describe, expect, it } from 'vitest'
import { FairQueue } from '../../src/runtime/fair-queue.ts'

/** The first letter of an item names its group. */
function queueOf(...items: string[]): FairQueue<string> {
  const queue = new FairQueue<string>()
  for (const item of items) queue.push(item.charAt(0), item)
  return queue
}

function drain(queue: FairQueue<string>): (string | undefined)[] {
  return Array.from({ length: queue.size }, () => queue.shift())
}

describe('a fair queue', () => {
  it('serves groups round-robin, and each group in the order of arrival', () => {
    const queue = queueOf('a1', 'a2', 'a3', 'b1', 'c1', 'b2')
    expect(drain(queue)).toEqual(['a1', 'b1', 'c1', 'a2', 'b2', 'a3'])
    expect([queue.size, queue.peek(), queue.shift()]).toEqual([0, undefined, undefined])
  })

  it('peeks at the next item of the fair queue without removing it', () => {
    const queue = queueOf('a1', 'a2', 'b1')
    expect([queue.peek(), queue.peek(), queue.size]).toEqual(['a1', 'a1', 3])
    queue.shift()
    expect(queue.peek()).toBe('b1')
  })

  it('lists the groups in the order in which they are served, and returns the oldest item of each', () => {
    const queue = queueOf('a1', 'b1', 'a2', 'b2')
    queue.shift()
    expect(queue.groups()).toEqual(['b', 'a'])
    expect(['a', 'b', 'c'].map((group) => queue.oldestOf(group))).toEqual(['a2', 'b1', undefined])
  })

  it('moveToBack makes the queue serve a group last, and does nothing for a group without items', () => {
    const queue = queueOf('a1', 'a2', 'b1', 'c1')
    queue.moveToBack('a')
    queue.moveToBack('d')
    expect(queue.groups()).toEqual(['b', 'c', 'a'])
    expect(drain(queue)).toEqual(['b1', 'c1', 'a1', 'a2'])
  })

  it('a group that becomes non-empty again is served after the groups that were already waiting', () => {
    const queue = queueOf('a1', 'b1', 'c1')
    queue.shift()
    queue.push('a', 'a2')
    expect(drain(queue)).toEqual(['b1', 'c1', 'a2'])
  })

  it("keeps a group's place in the round-robin order when one of the group's items is deleted", () => {
    const queue = queueOf('a1', 'a2', 'b1')
    expect(queue.delete('a1')).toBe(true)
    expect(drain(queue)).toEqual(['a2', 'b1'])
  })

  it('removes a group from the queue when its last item is deleted', () => {
    const queue = queueOf('a1', 'b1')
    queue.delete('a1')
    expect([queue.size, queue.peek()]).toEqual([1, 'b1'])
  })

  it('returns false when it is asked to delete an item that has left the queue', () => {
    const queue = queueOf('a1', 'a2')
    queue.shift()
    expect([queue.delete('a1'), queue.size]).toEqual([false, 1])
  })

  it('refuses to add an item that is already in the queue', () => {
    expect(() => queueOf('a1').push('b', 'a1')).toThrow('in the queue already')
  })
})

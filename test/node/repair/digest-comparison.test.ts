// Tests the comparison of the members' digests: which member has diverged, and when that cannot be decided
// (rule 9).

import { describe, expect, it } from 'vitest'
import { DigestComparison } from '../../../src/node/repair/digest-comparison.ts'

const abc = ['a', 'b', 'c']

/**
 * Returns the comparison at node `a`, given the digests that each member has reported by index:
 * `{ a: { 1024: 'x' } }`.
 */
function comparisonOf(
  reported: Readonly<Record<string, Readonly<Record<number, string>>>>,
): DigestComparison {
  const digests = new DigestComparison('a')
  for (const [peer, by] of Object.entries(reported)) {
    for (const [index, digest] of Object.entries(by)) {
      if (peer === 'a') digests.recordOwn({ index: Number(index), digest })
      else digests.record(peer, { index: Number(index), digest })
    }
  }
  return digests
}

describe("comparing the members' digests (hashes of their data)", () => {
  it('reports agreement when all known digests at an index are equal', () => {
    expect(comparisonOf({ a: { 1024: 'x' }, b: { 1024: 'x' } }).compare(abc)).toMatchObject({
      type: 'agreed',
      index: 1024,
    })
  })

  it('compares digests at the highest index that this node and another voter have reported', () => {
    const reported = {
      a: { 1024: 'x', 2048: 'y', 3072: 'z' },
      b: { 1024: 'no', 2048: 'y' },
      c: { 4096: 'w' },
    }
    expect(comparisonOf(reported).compare(abc)).toMatchObject({ type: 'agreed', index: 2048 })
  })

  it('reports that this node has diverged when a majority agrees on another digest (rule 9)', () => {
    const reported = { a: { 1024: 'x' }, b: { 1024: 'y' }, c: { 1024: 'y' } }
    expect(comparisonOf(reported).compare(abc)).toEqual({ type: 'diverged', index: 1024 })
  })

  it('reports agreement for this node when only another member has diverged', () => {
    const reported = { a: { 1024: 'x' }, b: { 1024: 'y' }, c: { 1024: 'x' } }
    expect(comparisonOf(reported).compare(abc)).toMatchObject({ type: 'agreed', index: 1024 })
  })

  it('blames no node for different digests unless a majority of all voters agrees', () => {
    expect(comparisonOf({ a: { 1024: 'x' }, b: { 1024: 'y' } }).compare(abc)).toMatchObject({
      type: 'disputed',
      index: 1024,
    })
    const five = { a: { 1024: 'x' }, b: { 1024: 'y' }, c: { 1024: 'y' } }
    expect(comparisonOf(five).compare([...abc, 'd', 'e'])).toMatchObject({ type: 'disputed', index: 1024 })
  })

  it('does not count a member towards a majority while its data is an unconfirmed snapshot of another member (rule 9)', () => {
    const reported = { a: { 1024: 'x' }, b: { 1024: 'y' }, c: { 1024: 'y' } }
    expect(comparisonOf(reported).compare(abc, new Set(['c']))).toEqual({
      type: 'disputed',
      index: 1024,
      peers: ['b', 'c'],
    })
    const source = { a: { 1024: 'y' }, b: { 1024: 'x' }, c: { 1024: 'y' } }
    expect(comparisonOf(source).compare(abc, new Set(['c']))).toEqual({
      type: 'disputed',
      index: 1024,
      peers: ['b'],
    })
  })

  it('reports that data from a snapshot has diverged when a majority has another digest', () => {
    const reported = { a: { 1024: 'x' }, b: { 1024: 'y' }, c: { 1024: 'y' } }
    expect(comparisonOf(reported).compare(abc, new Set(['a']))).toEqual({ type: 'diverged', index: 1024 })
  })

  it('confirms data from a snapshot only when a majority of other voters, or all voters, have the same digest', () => {
    const copy = new Set(['a'])
    const two = { a: { 1024: 'x' }, b: { 1024: 'x' } }
    expect(comparisonOf(two).compare(abc, copy)).toMatchObject({ isConfirmed: false })
    expect(comparisonOf(two).compare(['a', 'b'], copy)).toMatchObject({ isConfirmed: true })
    expect(comparisonOf({ ...two, c: { 1024: 'x' } }).compare(abc, copy)).toMatchObject({ isConfirmed: true })
  })

  it('ignores the digests of learners and removed members', () => {
    const reported = { a: { 1024: 'x' }, b: { 1024: 'y' }, c: { 1024: 'y' } }
    expect(comparisonOf(reported).compare(['a'])).toEqual({ type: 'nothing' })
    expect(comparisonOf(reported).compare(['a', 'b'])).toMatchObject({ type: 'disputed', index: 1024 })
  })

  it("compares a learner's own digest with the digests of the voters", () => {
    const reported = { a: { 1024: 'x' }, b: { 1024: 'y' }, c: { 1024: 'y' } }
    expect(comparisonOf(reported).compare(['b', 'c'])).toEqual({ type: 'diverged', index: 1024 })
    expect(comparisonOf(reported).compare(['b'])).toEqual({ type: 'diverged', index: 1024 })
  })

  it("forgets this node's digests when its state is replaced", () => {
    const digests = comparisonOf({ a: { 1024: 'x' }, b: { 1024: 'y' }, c: { 1024: 'y' } })
    digests.forget('a')
    expect(digests.compare(abc)).toEqual({ type: 'nothing' })
    digests.recordOwn({ index: 1024, digest: 'y' })
    expect(digests.compare(abc)).toMatchObject({ type: 'agreed', index: 1024 })
  })

  it("replaces a member's digest by a later report for the same index, as after a repair", () => {
    const digests = comparisonOf({ a: { 1024: 'x' }, b: { 1024: 'y' } })
    expect(digests.compare(abc)).toMatchObject({ type: 'disputed', index: 1024 })
    digests.record('b', { index: 1024, digest: 'x' })
    expect(digests.compare(abc)).toMatchObject({ type: 'agreed', index: 1024 })
  })

  it('finds that this node has diverged, although a slower voter is missing at the highest index', () => {
    const digests = comparisonOf({ a: { 1: 'x', 2: 'xx' }, b: { 1: 'y', 2: 'yy' }, c: { 1: 'y' } })
    expect(digests.compare(abc)).toEqual({ type: 'diverged', index: 1 })
  })

  it('does not settle a dispute by an index before the last agreement', () => {
    const digests = comparisonOf({
      a: { 1: 'x', 2: 'z', 3: 'x' },
      b: { 1: 'y', 2: 'z', 3: 'y' },
      c: { 1: 'y' },
    })
    expect(digests.compare(abc)).toEqual({ type: 'disputed', index: 3, peers: ['b'] })
  })

  it('confirms a copy by the index of a slower voter, unless the digests have differed since', () => {
    const a = { 1: 'x', 2: 'y', 3: 'z' }
    const digests = comparisonOf({ a, b: a, c: { 1: 'x' } })
    expect(digests.compare(abc, new Set('a'))).toEqual({ type: 'agreed', index: 3, isConfirmed: true })
    digests.record('c', { index: 2, digest: 'other' })
    expect(digests.compare(abc, new Set('a'))).toEqual({ type: 'agreed', index: 3, isConfirmed: false })
  })

  it('keeps only the last 64 digests of each member', () => {
    const digests = comparisonOf({ b: { 1024: 'x' } })
    for (let n = 2; n <= 65; n++) digests.record('b', { index: n * 1024, digest: 'later' })
    digests.recordOwn({ index: 1024, digest: 'x' })
    expect(digests.compare(abc)).toEqual({ type: 'nothing' })
    digests.recordOwn({ index: 2048, digest: 'later' })
    expect(digests.compare(abc)).toMatchObject({ type: 'agreed' })
  })
})

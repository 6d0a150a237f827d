// Tests the overlay without LevelDB: its dirty rows, its flushing rows, and its row cache.

import { setFlagsFromString } from 'node:v8'
import { describe, expect, it } from 'vitest'
import { exposeGarbageCollector } from '../../../src/cli/server/heap.ts'
import { runToCompletion } from '../../../src/runtime/yielding.ts'
import { Overlay } from '../../../src/store/engine/overlay.ts'
import { rowName } from '../../../src/store/rows/record.ts'
import { hashRow } from '../../../src/store/rows/row-hash.ts'
import { bytes } from '../../support/state-fixtures.ts'

function put(overlay: Overlay, key: string, value: string | undefined, isCacheable = true): void {
  overlay.put(rowName(bytes(key)), value === undefined ? undefined : bytes(value), undefined, isCacheable)
}

const text = (value: Uint8Array | undefined) =>
  value === undefined ? undefined : Buffer.from(value).toString()
const get = (overlay: Overlay, key: string) => text(overlay.get(rowName(bytes(key)))?.value)
const write = (overlay: Overlay) => {
  const rows = runToCompletion(overlay.takeDirtyRows()).map(({ key, value }) => `${text(key)}=${text(value)}`)
  runToCompletion(overlay.cacheFlushedRows())
  return rows
}

describe('the overlay, a write buffer and row cache in front of LevelDB', () => {
  it('a flush writes each changed row with the value that it had when the flush began', () => {
    const overlay = new Overlay()
    put(overlay, 'a', '1')
    put(overlay, 'a', '2')
    const rows = overlay.takeDirtyRows()
    put(overlay, 'a', '3')
    expect(runToCompletion(rows).map(({ value }) => text(value))).toEqual(['2'])
    expect(get(overlay, 'a')).toBe('3')
    runToCompletion(overlay.cacheFlushedRows())
    expect(get(overlay, 'a')).toBe('3')
    expect(write(overlay)).toEqual(['a=3'])
    expect(write(overlay)).toEqual([])
  })

  it("releases the memory of a large value after its flush, even if the key's previous value was cached", async () => {
    const overlay = new Overlay()
    put(overlay, 'a', '1')
    write(overlay)
    put(overlay, 'a', 'v'.repeat(2 ** 20))
    const value = new WeakRef(overlay.unflushedValueOf(rowName(bytes('a'))) ?? expect.unreachable())
    write(overlay)
    // A weak reference keeps its target alive until the end of the event loop's turn.
    await new Promise(setImmediate)
    const collect = exposeGarbageCollector()
    // Reset the flag, because other test files share this process.
    setFlagsFromString('--no-expose-gc')
    collect()
    expect([value.deref()?.length, overlay.bytes]).toEqual([undefined, 0])
  })

  it('keeps a row that is rewritten during a flush until the next flush has written it', () => {
    const overlay = new Overlay()
    put(overlay, 'a', '1', false)
    overlay.takeDirtyRows()
    put(overlay, 'a', '2', false)
    runToCompletion(overlay.cacheFlushedRows())
    expect(get(overlay, 'a')).toBe('2')
    expect(write(overlay)).toEqual(['a=2'])
    expect(get(overlay, 'a')).toBeUndefined()
  })

  it('flushes a large batch in steps without losing rows that are written between the steps (rule 22)', () => {
    const overlay = new Overlay()
    for (let n = 0; n < 3000; n++) put(overlay, `${n}`, 'old', n % 2 === 0)
    const taking = overlay.takeDirtyRows()
    expect(taking.next().done).toBe(false)
    put(overlay, '2997', 'new')
    expect(runToCompletion(taking).map(({ value }) => text(value))).toEqual(Array(3000).fill('old'))
    const settling = overlay.cacheFlushedRows()
    expect(settling.next().done).toBe(false)
    for (const key of ['2998', '2999']) put(overlay, key, 'new')
    runToCompletion(settling)
    expect(write(overlay)).toEqual(['2997=new', '2998=new', '2999=new'])
  })

  it('counts the memory of dirty and flushing rows, but not of cached rows', () => {
    const overlay = new Overlay()
    put(overlay, 'a', '1')
    const one = overlay.bytes
    put(overlay, 'a', '2')
    expect(overlay.bytes).toBe(one)
    overlay.takeDirtyRows()
    put(overlay, 'a', '3')
    expect(overlay.bytes).toBe(2 * one)
    runToCompletion(overlay.cacheFlushedRows())
    expect(overlay.bytes).toBe(one)
    write(overlay)
    expect(overlay.bytes).toBe(0)
    put(overlay, 'a', '4')
    expect(overlay.bytes).toBe(one)
  })

  it('keeps flushed rows and deletes in the cache, but no longer lists them as waiting for a flush', () => {
    const overlay = new Overlay()
    put(overlay, 'a', '1')
    put(overlay, 'b', undefined)
    put(overlay, 'c', '1', false)
    write(overlay)
    put(overlay, 'd', '1')
    overlay.takeDirtyRows()
    put(overlay, 'e', '1')
    put(overlay, 'd', '2')
    expect(get(overlay, 'a')).toBe('1')
    expect(overlay.get('b')).toEqual({ value: undefined })
    expect(overlay.get('c')).toBeUndefined()
    expect(
      overlay.unflushedRowsWithin('a', 'e').map(({ key, value }) => `${text(key)}${text(value)}`),
    ).toEqual(['d2'])
  })

  it('lists an appended row until its batch is written, unless a later put has replaced the row', () => {
    const overlay = new Overlay()
    const list = (from: string, to: string) =>
      overlay.unflushedRowsWithin(from, to).map(({ key, value }) => `${text(key)}=${text(value)}`)
    for (const key of ['k3', 'k1', 'k2']) overlay.append(bytes(key), bytes('old'))
    put(overlay, 'k1', undefined, false)
    const firstBatch = overlay.takeDirtyRows()
    put(overlay, 'k2', 'new', false)
    overlay.append(bytes('k4'), bytes('old'))
    expect(list('k', 'l')).toEqual(['k1=undefined', 'k2=new', 'k3=old', 'k4=old'])
    expect([list('k3', 'k4'), list('a', 'k'), list('l', 'z')]).toEqual([['k3=old'], [], []])
    expect(runToCompletion(firstBatch).map(({ key, value }) => `${text(key)}=${text(value)}`)).toEqual([
      'k3=old',
      'k1=old',
      'k2=old',
      'k1=undefined',
    ])
    runToCompletion(overlay.cacheFlushedRows())
    expect(list('k', 'l')).toEqual(['k2=new', 'k4=old'])
    expect([write(overlay), list('k', 'l'), overlay.bytes]).toEqual([['k4=old', 'k2=new'], [], 0])
  })

  it('writes appended rows of any size whole, across the blocks that hold them, and counts their memory', () => {
    const overlay = new Overlay()
    const rows = Array.from(
      { length: 3000 },
      (_, n) => [`${n}`.padEnd(n % 2100, 'k'), 'v'.repeat(n % 19)] as const,
    )
    for (const [key, value] of rows) overlay.append(bytes(key), bytes(value))
    expect(overlay.bytes).toBeGreaterThan(rows.flat().join('').length)
    expect(write(overlay)).toEqual(rows.map((row) => row.join('=')))
  })

  it('evicts the oldest written rows when the row cache exceeds its size', () => {
    const overlay = new Overlay()
    const large = 'x'.repeat(500 * 1024)
    put(overlay, 'first', large)
    put(overlay, 'gone', undefined)
    write(overlay)
    put(overlay, 'again', large)
    write(overlay)
    for (let n = 0; n < 11; n++) {
      put(overlay, `key ${n}`, `${n}${large}`)
      put(overlay, 'again', `${n}${large}`)
      expect(get(overlay, 'first')).toBe(large)
      write(overlay)
    }
    put(overlay, 'key 11', large)
    write(overlay)
    expect(get(overlay, 'first')).toBeUndefined()
    expect(overlay.get('gone')).toBeUndefined()
    expect(get(overlay, 'again')).toBe(`10${large}`)
    for (let n = 0; n < 11; n++) expect(get(overlay, `key ${n}`)).toBe(`${n}${large}`)
    expect(get(overlay, 'key 11')).toBe(large)
  })

  it('caches neither very large rows nor a batch larger than the cache', () => {
    const overlay = new Overlay()
    put(overlay, 'huge', 'x'.repeat(513 * 1024))
    put(overlay, 'small', '1')
    write(overlay)
    expect(overlay.get('huge')).toBeUndefined()
    expect(get(overlay, 'small')).toBe('1')
    for (let n = 0; n < 30; n++) put(overlay, `key ${n}`, 'x'.repeat(500 * 1024))
    write(overlay)
    expect(overlay.get('small')).toBeUndefined()
    for (let n = 0; n < 30; n++) expect(overlay.get(`key ${n}`)).toBeUndefined()
  })

  it('a value that the cache has returned stays unchanged after the cache reuses its memory', () => {
    const overlay = new Overlay()
    put(overlay, 'a', 'first')
    write(overlay)
    const found = overlay.get('a')?.value
    for (let n = 0; n < 30; n++) {
      put(overlay, `key ${n}`, 'x'.repeat(500 * 1024))
      write(overlay)
    }
    expect(text(found)).toBe('first')
  })

  it('evicts the oldest cached row after 65,536 later writes, even if the cache has bytes to spare', () => {
    const overlay = new Overlay()
    put(overlay, 'first', '1')
    write(overlay)
    for (let n = 0; n < 64 * 1024; n++) {
      expect(get(overlay, 'first')).toBe('1')
      put(overlay, 'again', '1')
      write(overlay)
    }
    expect(get(overlay, 'first')).toBeUndefined()
  })

  describe("the overlay's cache of rows that are read from LevelDB", () => {
    const locationOf = (key: string) => ({ key: bytes(key), name: rowName(bytes(key)) })
    /** Offers a row to the cache up to four times, until it is cached. */
    const read = (overlay: Overlay, key: string, value: string): void => {
      for (let n = 0; n < 4 && overlay.get(rowName(bytes(key))) === undefined; n++)
        overlay.offerToCache(locationOf(key), bytes(value))
    }

    it('caches only every fourth row that is read from LevelDB, so a frequently read row is soon cached', () => {
      const overlay = new Overlay()
      for (let n = 0; n < 400; n++) overlay.offerToCache(locationOf(`key ${n}`), bytes(`${n}`))
      const known = Array.from({ length: 400 }, (_, n) => get(overlay, `key ${n}`))
      expect(known.filter((value) => value !== undefined)).toHaveLength(100)
      expect(known.every((value, n) => value === undefined || value === `${n}`)).toBe(true)
      read(overlay, 'often', 'x')
      expect(get(overlay, 'often')).toBe('x')
      expect(overlay.bytes).toBe(0)
      expect(write(overlay)).toEqual([])
    })

    it('overwriting a cached row returns the hash of its old value, and the next flush writes the new value', () => {
      const overlay = new Overlay()
      read(overlay, 'a', '1')
      const hash = hashRow(bytes('a'), bytes('2'))
      const previous = overlay.put(rowName(bytes('a')), bytes('2'), hash, true)
      expect(previous).toEqual({ hash: [...hashRow(bytes('a'), bytes('1'))] })
      expect(write(overlay)).toEqual(['a=2'])
      for (let n = 0; n < 1200; n++) read(overlay, `key ${n}`, 'x'.repeat(16 * 1024))
      expect(get(overlay, 'a')).toBeUndefined()
    })

    it('never replaces a dirty row with an older version read from LevelDB', () => {
      const overlay = new Overlay()
      put(overlay, 'a', 'new')
      for (let n = 0; n < 4; n++) overlay.offerToCache(locationOf('a'), bytes('old'))
      expect(get(overlay, 'a')).toBe('new')
      expect(write(overlay)).toEqual(['a=new'])
    })

    it('evicts the oldest rows that reads have cached, and caches no large rows', () => {
      const overlay = new Overlay()
      read(overlay, 'first', '1')
      const large = 'x'.repeat(16 * 1024)
      for (let n = 0; n < 700; n++) read(overlay, `key ${n}`, large)
      expect(get(overlay, 'first')).toBe('1')
      for (let n = 700; n < 1100; n++) read(overlay, `key ${n}`, large)
      expect(get(overlay, 'first')).toBeUndefined()
      for (let n = 1000; n < 1100; n++) expect(get(overlay, `key ${n}`)).toBe(large)
      read(overlay, 'huge', `${large}x`)
      expect(get(overlay, 'huge')).toBeUndefined()
    })
  })
})

it('the JavaScript engine can free flushed rows in a minor garbage collection, without a major collection', () => {
  const collect = exposeGarbageCollector()
  setFlagsFromString('--no-expose-gc')
  const overlay = new Overlay()
  const write = () => {
    overlay.put('row', Buffer.allocUnsafeSlow(2 ** 20), undefined, false)
    runToCompletion(overlay.takeDirtyRows())
    runToCompletion(overlay.cacheFlushedRows())
  }
  collect()
  collect()
  const before = process.memoryUsage().arrayBuffers
  for (let batch = 0; batch < 20; batch++) {
    write()
    collect({ type: 'minor' })
  }
  expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(8 * 2 ** 20)
})

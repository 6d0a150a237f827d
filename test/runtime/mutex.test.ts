import { setImmediate as nextTurn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { Mutex } from '../../src/runtime/mutex.ts'

/** A task that logs its start and its end, with a turn of the event loop in between. */
function task(name: string, log: string[]): () => Promise<string> {
  return async () => {
    log.push(`start ${name}`)
    await nextTurn()
    log.push(`end ${name}`)
    return name
  }
}

describe('a mutex', () => {
  it('runs one task at a time, in the order of arrival, and returns each result', async () => {
    const mutex = new Mutex()
    const log: string[] = []
    const results = ['a', 'b', 'c'].map((name) => mutex.run(task(name, log)))
    expect(log).toEqual([])
    expect(await Promise.all(results)).toEqual(['a', 'b', 'c'])
    expect(log).toEqual(['start a', 'end a', 'start b', 'end b', 'start c', 'end c'])
  })

  it('gives an error only to the caller whose task has failed', async () => {
    const mutex = new Mutex()
    const error = new Error('disk full')
    const failed = mutex.run(() => Promise.reject(error))
    const next = mutex.run(task('next', []))
    await expect(failed).rejects.toBe(error)
    expect(await next).toBe('next')
  })

  it('resolves `idle` after the earlier tasks have ended, and before a later task starts', async () => {
    const mutex = new Mutex()
    const log: string[] = []
    void mutex.run(task('earlier', log))
    void mutex.idle.then(() => log.push('idle'))
    await mutex.run(task('later', log))
    expect(log).toEqual(['start earlier', 'end earlier', 'idle', 'start later', 'end later'])
  })

  it('with `poisonOnFailure`, rejects all waiting and later tasks with the error of the first task that fails', async () => {
    const mutex = new Mutex({ poisonOnFailure: true })
    const error = new Error('disk full')
    const log: string[] = []
    expect(await mutex.run(task('before', []))).toBe('before')
    const failed = mutex.run(() => Promise.reject(error))
    const waiting = mutex.run(task('waiting', log))
    await expect(failed).rejects.toBe(error)
    await expect(waiting).rejects.toBe(error)
    await expect(mutex.run(task('later', log))).rejects.toBe(error)
    await expect(mutex.idle).resolves.toBeUndefined()
    expect(log).toEqual([])
  })
})

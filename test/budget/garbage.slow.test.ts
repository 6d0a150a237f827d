// Tests when a thread collects its garbage, and that a large process really shrinks. Real collections affect
// a whole process, so they run in child processes.

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { describe, expect, it } from 'vitest'
import { CollectionSchedule } from '../../src/budget/garbage.ts'
import { pressureThresholdBytes } from '../../src/budget/pressure.ts'
import { allocatorSettings } from '../../src/cli/server/allocator.ts'

const MiB = 1024 * 1024

/**
 * Simulates a thread with sizes in MiB. A full collection takes no time, and frees everything except `live`.
 */
function thread(processBytes: number, live = { heap: 30, buffers: 10 }) {
  const schedule = new CollectionSchedule(() => processBytes)
  const garbage = { heap: 0, buffers: 0 }
  let now = 0
  /** Advances the time by `ms`, and returns the collections that ran. */
  const run = (ms: number): string[] => {
    const done: string[] = []
    for (const end = now + ms; now < end; now += 20) {
      const heap = (live.heap + garbage.heap) * MiB
      const buffers = (live.buffers + garbage.buffers) * MiB
      const due = schedule.dueCollection(now, { heap, buffers })
      if (due !== undefined) done.push(due)
      if (due !== undefined) garbage.buffers = 0
      if (due !== 'full') continue
      garbage.heap = 0
      schedule.onFullCollectionDone(now)
    }
    return done
  }
  run(20)
  return { live, garbage, run }
}

describe('the schedule of garbage collections', () => {
  it('forces no garbage collection below the memory threshold', () => {
    const { garbage, run } = thread(pressureThresholdBytes.high - 1)
    Object.assign(garbage, { heap: 200, buffers: 200 })
    expect(run(1000)).toEqual([])
  })

  it.each([
    ['high', { heap: 39 }, []],
    ['high', { heap: 40 }, ['full']],
    ['high', { buffers: 16 }, ['young']],
    ['critical', { heap: 12 }, ['full']],
  ] as const)(
    'forces a garbage collection once the garbage reaches the threshold for the current memory pressure: %s, %o MiB, %o',
    (level, more, collections) => {
      const { garbage, run } = thread(pressureThresholdBytes[level], { heap: 30, buffers: 10 })
      Object.assign(garbage, more)
      expect(run(1000)).toEqual(collections)
    },
  )

  it("collects the garbage that a finished request has left, even if the thread's memory no longer grows", () => {
    const { live, garbage, run } = thread(pressureThresholdBytes.high)
    live.heap += 100
    run(1000)
    live.heap -= 100
    garbage.heap += 100
    run(1000)
    expect(garbage.heap).toBe(0)
    expect(run(60_000)).toEqual([])
  })

  it('stops forcing garbage collections after a few attempts if the heap has grown by data that is still in use', () => {
    const { live, run } = thread(pressureThresholdBytes.high)
    live.heap += 100
    expect(run(60_000).length).toBeLessThan(10)
    expect(run(600_000)).toEqual([])
  })

  it.each([
    ['high', 200],
    ['critical', 0],
  ] as const)(
    'frees long-lived data that has become garbage under critical memory pressure, but not under high pressure: %s, %i MiB left',
    (level, left) => {
      const { live, garbage, run } = thread(pressureThresholdBytes[level])
      live.heap += 200
      run(120_000)
      expect(run(60_000)).toEqual(left === 0 ? ['full', 'full', 'full'] : [])
      live.heap -= 200
      garbage.heap += 200
      expect(run(600_000)).toEqual(left === 0 ? ['full', 'shrink'] : [])
      expect(garbage.heap).toBe(left)
    },
  )

  it('returns free pages to the system at most once in 20 s, however often the heap grows', () => {
    const { garbage, run } = thread(pressureThresholdBytes.critical)
    const collections = Array.from({ length: 60 }, () => {
      garbage.heap += 100
      return run(1000)
    })
    expect(collections.flat().filter((one) => one === 'shrink')).toHaveLength(3)
  })
})

async function outputOf(script: string, flags: readonly string[] = []): Promise<object> {
  const source = (path: string) => JSON.stringify(new URL(`../../src/${path}`, import.meta.url).href)
  const whole = `
    import { constants, PerformanceObserver } from 'node:perf_hooks'
    import { setImmediate as turn, setTimeout as sleep } from 'node:timers/promises'
    import { collectUnderPressure } from ${source('budget/garbage.ts')}
    import { stepwiseCollector } from ${source('cli/server/heap.ts')}
    import { processMemoryMeter, pressureThresholdBytes } from ${source('budget/pressure.ts')}
    import { trimUnderPressure } from ${source('cli/server/trim.ts')}
    const kinds = []
    new PerformanceObserver((list) => kinds.push(...list.getEntries().map(({ detail }) => detail.kind))).observe({ type: 'gc' })
    const { NODE_PERFORMANCE_GC_MAJOR: full, NODE_PERFORMANCE_GC_INCREMENTAL: begun } = constants
    ${script}`
  // Without the memory reducer V8 collects nothing in an idle process.
  const args = ['--expose-gc', '--no-memory-reducer', ...flags, '--input-type=module', '-e', whole]
  const options = { env: { ...process.env, ...allocatorSettings }, timeout: 60_000 }
  return promisify(execFile)(process.execPath, args, options)
}

describe('a process', { timeout: 70_000 }, () => {
  it('collects garbage in incremental steps, without making Node.js print a warning', async () => {
    const output = await outputOf(`
      const garbage = new WeakRef({})
      await stepwiseCollector()()
      while (!kinds.includes(full)) await turn()
      console.log(garbage.deref() === undefined, kinds.includes(begun))`)
    expect(output).toEqual({ stdout: 'true true\n', stderr: '' })
  })

  it('lets a running incremental garbage collection continue in steps, without forcing it to finish', async () => {
    // With these flags only allocations advance the marking.
    const output = await outputOf(
      `
      const table = Array.from({ length: 200_000 }, (_, n) => ({ n }))
      gc()
      while (!kinds.includes(full)) await turn()
      await sleep(1)
      kinds.length = 0
      const collect = stepwiseCollector()
      void collect()
      while (!kinds.includes(begun)) await sleep(1)
      await collect()
      await sleep(1)
      console.log(kinds.includes(full), table.length)`,
      ['--no-incremental-marking-task', '--no-concurrent-marking'],
    )
    expect(output).toEqual({ stdout: 'false 200000\n', stderr: '' })
  })

  it.runIf(process.platform === 'linux')(
    'an idle process releases the memory of freed buffers, even if live buffers lie between them',
    async () => {
      const output = await outputOf(`
      collectUnderPressure(gc, stepwiseCollector())
      trimUnderPressure(console)
      const ownBytes = processMemoryMeter()
      let buffers = Array.from({ length: pressureThresholdBytes.high / 65536 }, () => Buffer.alloc(65536, 1))
      gc()
      gc()
      const wasLarge = ownBytes() > pressureThresholdBytes.high
      buffers = buffers.filter((_, n) => n % 16 === 0)
      while (ownBytes() >= pressureThresholdBytes.high) await sleep(20)
      console.log(wasLarge, buffers.length > 0)`)
      expect(output).toEqual({ stdout: 'true true\n', stderr: '' })
    },
  )

  it('forces no stop-the-world garbage collection on a thread that collects incrementally, even under critical memory pressure', async () => {
    const output = await outputOf(`
      pressureThresholdBytes.high = pressureThresholdBytes.critical = 0
      const held = { numbers: Array.from({ length: 100 }, () => new Array(2 ** 17).fill(0.5)) }
      let stops = 0
      collectUnderPressure(({ type }) => (stops += Number(type === 'major')), async () => {})
      held.numbers = []
      gc()
      // Timers run in the order of their times, so the next check comes first.
      await sleep(300)
      console.log(stops)`)
    expect(output).toEqual({ stdout: '0\n', stderr: '' })
  })

  it('returns the memory of dead objects to the operating system', async () => {
    const output = await outputOf(`
      pressureThresholdBytes.high = pressureThresholdBytes.critical = 0
      const ownBytes = processMemoryMeter()
      const before = ownBytes()
      const held = { objects: Array.from({ length: 3_000_000 }, (_, n) => ({ n, next: [n] })) }
      const grown = ownBytes() - before
      collectUnderPressure(gc)
      held.objects = []
      gc()
      while (ownBytes() - before > grown / 2) await sleep(20)
      console.log(grown > 2 ** 27)`)
    expect(output).toEqual({ stdout: 'true\n', stderr: '' })
  })
})

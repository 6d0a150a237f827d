// A watch hub over a state machine with an in-memory LevelDB and a manual clock, and readers for its streams.

import { WatchHub, type WatchHubOptions } from '../../../src/node/watch/watch-hub.ts'
import type { WatchEvent, WatchQuery, WatchStream } from '../../../src/node/watch-api.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { StateMachineOptions } from '../../../src/store/state-machine.ts'
import type { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import { type Machine, memory, type TestStates, tokens } from '../../support/state-fixtures.ts'

export class WatchFixture {
  readonly hub: WatchHub
  level: MemoryState
  machine: Machine
  now = 0
  readonly #testStates: TestStates
  readonly #options: Partial<StateMachineOptions>

  private constructor(
    testStates: TestStates,
    { level, machine }: { level: MemoryState; machine: Machine },
    options: Partial<StateMachineOptions> & Partial<WatchHubOptions>,
  ) {
    this.#testStates = testStates
    this.#options = options
    this.level = level
    this.machine = machine
    this.hub = new WatchHub({ ...options, clock: { ...realClock, monotonic: () => this.now } })
    this.hub.setState(machine.state)
  }

  static async make(
    testStates: TestStates,
    options: Partial<StateMachineOptions> & Partial<WatchHubOptions> = {},
  ): Promise<WatchFixture> {
    const level = await memory()
    const machine = await testStates.open(level, options)
    return new WatchFixture(testStates, { level, machine }, options)
  }

  /** Simulates a process restart, with the data that LevelDB has at that point. */
  async restart(): Promise<void> {
    this.hub.setState(undefined)
    await this.machine.state.close()
    this.level = await this.level.restart()
    await this.level.open()
    const { state } = await this.#testStates.open(this.level, this.#options)
    this.machine = this.machine.on(state)
    this.hub.setState(state)
  }

  /** Advances the clock by 5 s and ticks the hub, so that every watch gets a progress event. */
  sendProgress(): void {
    this.now += 5000
    this.hub.tick({ hasLeader: true })
  }

  watch(query: Partial<WatchQuery> = {}, signal?: AbortSignal): Reader {
    const whole: WatchQuery = {
      token: tokens.admin.hash,
      store: 'default',
      prefixes: [],
      keys: [],
      start: { type: 'now' },
      values: true,
      ...query,
    }
    return new Reader(this.hub.watch(whole, { signal }))
  }
}

/** Reads a watch stream one group of events at a time, only when the test asks. */
export class Reader {
  readonly stream: WatchStream
  readonly events: WatchEvent[] = []
  ended = false
  readonly #iterator: AsyncIterator<readonly WatchEvent[]>

  constructor(stream: WatchStream) {
    this.stream = stream
    this.#iterator = stream[Symbol.asyncIterator]()
  }

  /** Reads the next group of events. */
  async read(): Promise<void> {
    const step = await this.#iterator.next()
    if (step.done === true) this.ended = true
    else this.events.push(...step.value)
  }

  /** Reads until the condition holds or the stream has ended. */
  async until(condition: (reader: this) => boolean): Promise<this> {
    while (!this.ended && !condition(this)) await this.read()
    return this
  }

  /** Reads until a progress event reaches this revision. */
  upTo(revision: number): Promise<this> {
    return this.until(({ events }) =>
      events.some((event) => event.type === 'progress' && event.revision >= revision),
    )
  }

  async close(): Promise<void> {
    await this.#iterator.return?.()
  }

  get types(): readonly string[] {
    return this.events.map(({ type }) => type)
  }
}

/** Formats an event as one line of text. */
export function textOf(event: WatchEvent): string {
  if (!('key' in event)) return event.type
  const value =
    event.type === 'set' && event.record.value !== undefined ? Buffer.from(event.record.value) : ''
  return `${event.type} ${Buffer.from(event.key)} ${value}`.trim()
}

/** The events that a reader has received, one line of text for each. */
export const eventLines = (reader: Reader) => reader.events.map(textOf)

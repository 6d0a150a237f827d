// One run of a node's simulated process. Every timer, disk call and network event of the node passes through
// this class, so that the simulator can pause or kill the process.

import type { Transport } from '../../node/transport.ts'
import type { Disk, DiskFile } from '../../store/disk/disk.ts'
import type { Random } from './random.ts'
import type { World } from './world.ts'

/**
 * Returns a promise that never settles. A call by a killed process returns it, so that the process's code
 * never continues. Each call makes a new promise, because a shared promise would keep all its waiters in
 * memory.
 */
const neverSettles = () => new Promise<never>(() => {})

/**
 * A paused process queues its events by their source, such as a socket. This is the source name for timer
 * events, which run after all others when the process resumes.
 */
const timerSource = 'timers'

export class Process {
  readonly #world: World
  #isAlive = true
  readonly #random: Random
  /** While the process is paused: the events that have arrived, by their source. */
  #eventsWhileFrozen: Map<string, (() => void)[]> | undefined
  readonly #pendingRejections = new Set<(reason: Error) => void>()

  constructor(world: World) {
    this.#world = world
    this.#random = world.random()
  }

  get isAlive(): boolean {
    return this.#isAlive
  }

  get isFrozen(): boolean {
    return this.#eventsWhileFrozen !== undefined
  }

  /** Pauses the process until `thaw`, like SIGSTOP. Its memory is kept. */
  freeze(): void {
    this.#eventsWhileFrozen ??= new Map()
  }

  thaw(): void {
    const eventsWhileFrozen = this.#eventsWhileFrozen
    if (eventsWhileFrozen === undefined) return
    this.#eventsWhileFrozen = undefined
    // Deliver the queued events within this many milliseconds. The events of one socket keep their order, but
    // the sockets are served in a random order. Timers run last, because a node reads its waiting messages
    // before it counts a timer tick (`safety.md`, rule 13).
    const backlogDeliveryMs = 3
    for (const [source, callbacks] of eventsWhileFrozen) {
      const delayMs = source === timerSource ? backlogDeliveryMs : this.#random.next() * backlogDeliveryMs
      for (const run of callbacks) this.#world.after(delayMs, () => this.dispatch(run, source))
    }
  }

  /**
   * Kills the process. None of its code runs any more, and callers that wait for its responses get an error.
   */
  kill(): void {
    this.#isAlive = false
    for (const reject of this.#pendingRejections) reject(new Error('the process has ended'))
    this.#pendingRejections.clear()
  }

  /**
   * Delivers an event from `source` to the process. `run` is called now if the process is running, after
   * `thaw` if it is paused, and never if it has ended.
   */
  dispatch(run: () => void, source: string): void {
    if (!this.#isAlive) return
    if (this.#eventsWhileFrozen === undefined) run()
    else this.#eventsWhileFrozen.set(source, [...(this.#eventsWhileFrozen.get(source) ?? []), run])
  }

  /** Calls `run` after `ms` milliseconds. The returned function cancels the timer. */
  after(ms: number, run: () => void): () => void {
    let isActive = true
    const fireIfActive = () => {
      if (isActive) run()
    }
    this.#world.after(ms, () => this.dispatch(fireIfActive, timerSource))
    return () => {
      isActive = false
    }
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.after(ms, resolve))
  }

  /**
   * Calls `run` about every `ms` milliseconds. Each interval starts when the previous call has run, so a late
   * call delays all later calls.
   */
  every(ms: number, jitter: () => number, run: () => void): () => void {
    let cancel = () => {}
    let isActive = true
    const scheduleNext = () => {
      cancel = this.after(ms * (1 + jitter() / 20), () => {
        run()
        if (isActive) scheduleNext()
      })
    }
    scheduleNext()
    return () => {
      isActive = false
      cancel()
    }
  }

  /**
   * Runs `call` inside this process on behalf of a client. The returned promise settles with the result of
   * `call`, or rejects if the process is killed first.
   */
  runClientCall<T>(call: () => Promise<T>): Promise<T> {
    const { promise, resolve, reject } = Promise.withResolvers<T>()
    if (!this.#isAlive) reject(new Error('the process has ended'))
    this.#pendingRejections.add(reject)
    this.dispatch(() => void call().then(resolve, reject), 'clients')
    return promise.finally(() => this.#pendingRejections.delete(reject))
  }

  /**
   * Wraps a promise that this process awaits. The returned promise settles with the same result, but only
   * while the process runs. It waits while the process is paused, and never settles if the process is killed.
   */
  awaitInProcess<T>(call: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      call.then(
        (value) => this.dispatch(() => resolve(value), 'answers'),
        (error: unknown) => this.dispatch(() => reject(error), 'answers'),
      )
    })
  }

  /** Wraps the disk for this process, so that no call reaches the disk after the process has ended. */
  disk(disk: Disk): Disk {
    const callIfAlive = <T>(run: () => Promise<T>): Promise<T> => (this.#isAlive ? run() : neverSettles())
    const wrapFile = (file: DiskFile): DiskFile => ({
      size: () => callIfAlive(() => file.size()),
      read: (position, into) => callIfAlive(() => file.read(position, into)),
      readBlocking: (position, into) => file.readBlocking(position, into),
      write: (position, bytes) => callIfAlive(() => file.write(position, bytes)),
      sync: () => callIfAlive(() => file.sync()),
      close: () => callIfAlive(() => file.close()),
    })
    return {
      list: (directory) => callIfAlive(() => disk.list(directory)),
      makeDirectory: (directory) => callIfAlive(() => disk.makeDirectory(directory)),
      open: (path, how) => callIfAlive(async () => wrapFile(await disk.open(path, how))),
      rename: (from, to) => callIfAlive(() => disk.rename(from, to)),
      link: (from, to) => callIfAlive(() => disk.link(from, to)),
      removeDirectory: (directory) => callIfAlive(() => disk.removeDirectory(directory)),
      remove: (path) => callIfAlive(() => disk.remove(path)),
      syncDirectory: (directory) => callIfAlive(() => disk.syncDirectory(directory)),
    }
  }

  /** Wraps the transport for this process, so that network events wait while the process is paused. */
  transport(transport: Transport): Transport {
    return {
      self: transport.self,
      start: (handlers) =>
        transport.start({
          message: (...args) => this.dispatch(() => handlers.message(...args), args[0]),
          partialMessage: (...args) => this.dispatch(() => handlers.partialMessage(...args), args[0]),
          connected: (...args) => this.dispatch(() => handlers.connected(...args), args[0]),
          disconnected: (...args) => this.dispatch(() => handlers.disconnected(...args), args[0]),
          request: (from, request) =>
            new Promise((resolve, reject) => {
              this.dispatch(() => void handlers.request(from, request).then(resolve, reject), `${from} asks`)
            }),
          refused: (...args) => this.dispatch(() => handlers.refused(...args), 'strangers'),
          refusedByPeer: (...args) => this.dispatch(() => handlers.refusedByPeer(...args), 'strangers'),
          serves: () => handlers.serves?.() === true,
          claimedByOtherCluster: (...args) =>
            this.dispatch(() => handlers.claimedByOtherCluster(...args), 'strangers'),
        }),
      setHello: (hello) => transport.setHello(hello),
      setPeers: (peers) => transport.setPeers(peers),
      send: (to, message) => transport.send(to, message),
      request: (peer, request, options) => this.awaitInProcess(transport.request(peer, request, options)),
      isConnected: (peer) => transport.isConnected(peer),
      counters: () => transport.counters(),
      close: () => transport.close(),
    }
  }
}

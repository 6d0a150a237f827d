// Clients that disconnect or stop reading at a random byte of a request or response. The nodes must release
// all resources of such clients.

import { connect } from 'node:net'
import type { Random } from '../../simulator/random.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'
import {
  type ClientLoops,
  type LoopIteration,
  signalWithTimeout,
  sleepUnlessAborted,
} from './client-loops.ts'
import { choosePrefix, storeName } from './keys.ts'
import {
  chooseLargeKeys,
  type RawProtocol,
  type RawWrite,
  rawRedis,
  rawRest,
  streamRequest,
} from './raw-requests.ts'
import { chooseValueSize, encodeValue, maxValueBytes, valueName } from './values.ts'

/**
 * How long a client waits for the first byte of a response, and for each later byte, in milliseconds. The
 * wait for later bytes is short, because the client does not parse the response and cannot tell when it is
 * complete.
 */
const responseByteTimeoutMs = { first: 3000, next: 400 } as const

/** Matches the start of a response that a valid request must never get. */
const wrongResponsePattern =
  /^(HTTP\/1\.1 (?!20[01]|408|429|50[347])\d{3}|(\+OK\r\n)?-(NOAUTH|WRONGPASS|NOPERM|ERR Something))/

export class AbortingClients {
  /** The writes that were sent completely before their client disconnected. They may have taken effect. */
  readonly abandonedWrites: RawWrite[] = []
  /** How many requests were abandoned. */
  abandonedCount = 0
  readonly #cluster: ProcessCluster
  #writeCount = 0

  constructor(cluster: ProcessCluster) {
    this.#cluster = cluster
  }

  start(loops: ClientLoops): void {
    for (const clientNumber of [1, 2])
      loops.add(`rest-quitter-${clientNumber}`, 200, (iteration) =>
        this.#abandonRawRequest(iteration, rawRest),
      )
    for (const clientNumber of [1, 2])
      loops.add(`stream-quitter-${clientNumber}`, 150, (iteration) => this.#abandonStream(iteration))
    loops.add('redis-quitter', 200, (iteration) => this.#abandonRawRequest(iteration, rawRedis))
    loops.add('sdk-quitter', 300, (iteration) => this.#abandonSdkCall(iteration))
    loops.add('crowd', 12_000, (iteration) => this.#stallManyClients(iteration))
  }

  async #abandonRawRequest(iteration: LoopIteration, protocol: RawProtocol): Promise<void> {
    const { random } = iteration
    const { abortingClientsToken: token } = this.#cluster
    const write = random.happens(0.25) ? this.#chooseWrite(random) : undefined
    const request =
      write === undefined
        ? protocol.buildReadRequest(token, random)
        : protocol.buildWriteRequest(token, random, write)
    const sendsWholeRequest = random.happens(write === undefined ? 0.9 : 0.3)
    if (sendsWholeRequest && write !== undefined) this.abandonedWrites.push(write)
    const bytesFromStartOrEnd = logUniformBelow(random, request.length)
    const cutOffset = random.pick([bytesFromStartOrEnd, request.length - 1 - bytesFromStartOrEnd])
    await this.#sendAndAbandon(iteration, {
      port: this.#choosePort(random, protocol),
      request: sendsWholeRequest ? request : request.subarray(0, cutOffset),
      responseBytesToRead: sendsWholeRequest
        ? logUniformBelow(random, write === undefined ? 16 * maxValueBytes : 8)
        : 0,
      stallMs: chooseStallMs(random),
    })
  }

  /**
   * Disconnects in the middle of a streamed response, while the node is still producing it. The client reads
   * until the moment when it disconnects, because a client that stops reading makes the node stop producing.
   */
  #abandonStream(iteration: LoopIteration): Promise<void> {
    const { random } = iteration
    const request = streamRequest(this.#cluster.abortingClientsToken, random)
    const readBytes = logUniformBelow(random, 4 * maxValueBytes)
    return this.#sendAndAbandon(iteration, {
      port: this.#choosePort(random, rawRest),
      request,
      responseBytesToRead: readBytes,
      stallMs: 0,
    })
  }

  /**
   * Makes many clients of one node stop reading at the same time, so that the node must buffer their
   * responses.
   */
  async #stallManyClients(iteration: LoopIteration): Promise<void> {
    const { random } = iteration
    const protocol = random.pick([rawRest, rawRedis])
    const port = this.#choosePort(random, protocol)
    const stalledRequests = Array.from({ length: 8 + random.below(24) }, () => {
      const request = protocol.buildReadRequest(this.#cluster.abortingClientsToken, random)
      const iterationWithOwnSignal = { ...iteration, signal: AbortSignal.any([iteration.signal]) }
      return this.#sendAndAbandon(iterationWithOwnSignal, {
        port,
        request,
        responseBytesToRead: 0,
        stallMs: 1000 + random.below(8000),
      })
    })
    await Promise.all(stalledRequests)
  }

  /** Sends a request, reads part of the response, stops reading for a while, and disconnects. */
  async #sendAndAbandon(
    { random, signal }: LoopIteration,
    plan: {
      readonly port: number
      readonly request: Buffer
      readonly responseBytesToRead: number
      readonly stallMs: number
    },
  ): Promise<void> {
    const disconnectMode = random.pick(['close', 'reset', 'half-close'])
    const doneReading = new AbortController()
    let remainingBytes = plan.responseBytesToRead
    let responseStart = ''
    const buffer = Buffer.allocUnsafe(65_536)
    const socket = connect({
      host: '127.0.0.1',
      port: plan.port,
      // `onread` takes exactly the planned number of bytes from the kernel. A normal stream would read ahead,
      // and the node would not notice where the client stops.
      onread: {
        buffer: () => buffer.subarray(0, Math.max(1, remainingBytes)),
        callback: (bytes) => {
          if (responseStart === '') socket.setTimeout(responseByteTimeoutMs.next, () => doneReading.abort())
          if (responseStart.length < 400) responseStart += buffer.toString('latin1', 0, Math.min(bytes, 400))
          remainingBytes -= bytes
          if (remainingBytes <= 0) doneReading.abort()
          return remainingBytes > 0
        },
      },
    })
    // Errors are expected: the node may be down, or may close the connection first.
    socket.on('error', () => doneReading.abort())
    socket.once('connect', () => this.abandonedCount++)
    socket.write(plan.request, () => {
      if (remainingBytes === 0) doneReading.abort()
    })
    await sleepUnlessAborted(responseByteTimeoutMs.first, AbortSignal.any([signal, doneReading.signal]))
    socket.pause()
    if (disconnectMode === 'half-close') socket.end()
    if (plan.stallMs > 0) await sleepUnlessAborted(plan.stallMs, signal)
    if (disconnectMode === 'reset' && socket.readyState === 'open') socket.resetAndDestroy()
    else socket.destroy()
    if (wrongResponsePattern.test(responseStart)) {
      const [requestLine] = plan.request.toString('latin1', 0, 200).split('\r')
      throw new Error(`${requestLine} got ${JSON.stringify(responseStart)}`)
    }
  }

  /** Abandons an SDK call: either aborts it with a signal, or breaks out of its iterator early. */
  async #abandonSdkCall({ random, signal: stopSignal }: LoopIteration): Promise<void> {
    await using client = this.#cluster.connect(random, this.#cluster.abortingClientsToken)
    const store = client.store(storeName)
    this.abandonedCount++
    if (random.happens(0.25)) {
      const signal = signalWithTimeout(logUniformBelow(random, 100), stopSignal)
      if (random.happens(0.5)) {
        await store.getMany(chooseLargeKeys(random), { signal })
        return
      }
      const write = this.#chooseWrite(random)
      this.abandonedWrites.push(write)
      await store.set(write.key, encodeValue(write.value), { signal })
      return
    }
    const options = { prefix: choosePrefix(random), signal: signalWithTimeout(3000, stopSignal) }
    const streamedItems = random.pick<() => AsyncIterable<unknown>>([
      () => store.getKeys(options),
      () => store.entries(options),
      () => store.watch({ ...options, snapshot: true }),
    ])()
    let remainingItems = logUniformBelow(random, 160)
    for await (const _ of streamedItems) {
      if (remainingItems-- > 0) continue
      await sleepUnlessAborted(chooseStallMs(random), stopSignal)
      break
    }
  }

  #chooseWrite(random: Random): RawWrite {
    const bytes = random.happens(0.3) ? random.below(maxValueBytes) : chooseValueSize(random)
    return { key: `quit/${random.below(2)}`, value: valueName(`quitter.${++this.#writeCount}`, bytes) }
  }

  #choosePort(random: Random, { portField }: RawProtocol): number {
    return this.#cluster.node(random.pick(this.#cluster.ids))[portField]
  }
}

/** Returns a random integer below `bound`. Each order of magnitude is equally likely. */
function logUniformBelow(random: Random, bound: number): number {
  return Math.floor((bound + 1) ** random.next()) - 1
}

function chooseStallMs(random: Random): number {
  return random.happens(0.4) ? 0 : logUniformBelow(random, 4000)
}

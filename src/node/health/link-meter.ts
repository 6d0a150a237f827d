// Measures how long this node waits for its links to the other voters (rule 14).
//
// A probe and its answer travel on the bulk lane, behind the entries and the forwarded commands. So they wait
// as long as a write does, but for no disk. Like a write to the disk, a probe is timed both in real time and
// in Raft ticks, which stop while the event loop is busy (`replica/disk-meter.ts`). An idle link gets no probe.

import type { MemberId } from '../../raft/types.ts'
import type { NodeContext } from '../context.ts'
import { samplesForSustainedSlowness } from '../replica/disk-meter.ts'
import type { PeerMessage } from '../transport.ts'
import { maxFrameBytes } from '../wire/framing.ts'
import { laneOf } from '../wire/lanes.ts'
import { minEncodedBytes } from '../wire/wire.ts'

type LinkMeterOptions = Pick<NodeContext, 'clock' | 'status'> & {
  readonly transport: Pick<NodeContext['transport'], 'send'>
  /** Returns the duration of the ticks that the replica has counted, in milliseconds. */
  readonly countedTickTimeMs: () => number
}

/** A lower bound of a probe's round trip, and an upper bound of what the link has carried meanwhile. */
export type LinkWait = { readonly ms: number; readonly bytesPerSecond: number }

type LinkSample = LinkWait & { readonly realTimeMs: number }

type Probe = {
  readonly id: number
  readonly at: number
  readonly countedTickTimeMs: number
  /** The link's counters when the probe was sent. */
  readonly bytes: Readonly<Link['bytes']>
}

type Link = {
  /** The bytes of the bulk lane. Sent bytes count as delivered once a later probe is answered. */
  readonly bytes: { sent: number; delivered: number; received: number }
  hasNewTraffic: boolean
  /** When a frame last arrived that did not end its message. */
  partialMessageAt?: number
  /** The unanswered probes, oldest first. */
  probes: readonly Probe[]
  /** The round trip of the last probe that was answered since the last sample. */
  answered: LinkSample | undefined
  samples: readonly LinkSample[]
}

/** A link is slow if its round trips take this many milliseconds, which distance alone does not explain. */
export const slowRoundTripMs = 400

const maxUnansweredProbes = 64

/** A link's rate is the highest of this many samples, because a link that loses packets delivers in bursts. */
const samplesForRate = 3

/** A large message is still arriving if its frames are less than this many milliseconds apart. */
const maxFrameGapMs = 2000

const noWait: LinkSample = { ms: 0, realTimeMs: 0, bytesPerSecond: 0 }

export class LinkMeter {
  readonly #options: LinkMeterOptions
  readonly #links = new Map<MemberId, Link>()
  #lastProbeId = 0

  constructor(options: LinkMeterOptions) {
    this.#options = options
  }

  onSent(peer: MemberId, message: PeerMessage): void {
    if (laneOf(message) === 'bulk') this.#count(peer, 'sent', minEncodedBytes(message))
  }

  /** Counts the last frame of a message. `onPartialMessage` has counted the earlier frames. */
  onReceived(peer: MemberId, message: PeerMessage): void {
    if (laneOf(message) === 'bulk')
      this.#count(peer, 'received', Math.min(maxFrameBytes, minEncodedBytes(message)))
  }

  onPartialMessage(peer: MemberId): void {
    this.#count(peer, 'received', maxFrameBytes)
    this.#linkTo(peer).partialMessageAt = this.#options.clock.monotonic()
  }

  isReceivingFrom(peer: MemberId): boolean {
    const at = this.#links.get(peer)?.partialMessageAt
    return at !== undefined && this.#options.clock.monotonic() - at < maxFrameGapMs
  }

  onAnswer(peer: MemberId, id: number): void {
    const link = this.#links.get(peer)
    const probe = link?.probes.find((one) => one.id === id)
    if (link === undefined || probe === undefined) return
    link.answered = this.#waitOf(link, probe)
    link.bytes.delivered = probe.bytes.sent
    // Messages keep their order, so the earlier probes are lost.
    link.probes = link.probes.filter((one) => one.id > id)
  }

  onDisconnected(peer: MemberId): void {
    this.#links.delete(peer)
  }

  /** Takes a sample of the link to each of `peers`, and sends the next probes. Call this twice a second. */
  sample(peers: readonly MemberId[]): void {
    for (const peer of this.#links.keys()) if (!peers.includes(peer)) this.#links.delete(peer)
    for (const [peer, link] of this.#links) {
      const [oldestProbe] = link.probes
      const running = oldestProbe === undefined ? noWait : this.#waitOf(link, oldestProbe)
      const sample = link.answered !== undefined && link.answered.ms >= running.ms ? link.answered : running
      link.samples = [...link.samples, sample].slice(-samplesForSustainedSlowness.kept)
      link.answered = undefined
      if (link.hasNewTraffic || sample.ms >= slowRoundTripMs) this.#sendProbe(peer, link)
    }
  }

  /** The wait for a link that is slow now, and was in `sampleCount` recent samples: by default three seconds. */
  sustainedWait(
    peer: MemberId,
    sampleCount: number = samplesForSustainedSlowness.needed,
  ): LinkWait | undefined {
    const samples = this.#links.get(peer)?.samples ?? []
    const slowSamples = samples.filter(({ ms }) => ms >= slowRoundTripMs)
    if (slowSamples.length < sampleCount || slowSamples.at(-1) !== samples.at(-1)) return undefined
    const latestSamples = slowSamples.slice(-samplesForRate)
    return {
      ms: Math.min(...latestSamples.map(({ ms }) => ms)),
      bytesPerSecond: Math.max(...latestSamples.map(({ bytesPerSecond }) => bytesPerSecond)),
    }
  }

  /** An upper bound of the recent round trips, in whole milliseconds. Undefined if the link is not measured. */
  reportedMs(peer: MemberId): number | undefined {
    if (this.#options.status(peer)?.links === undefined) return undefined
    const samples = this.#links.get(peer)?.samples ?? []
    return Math.ceil(Math.max(0, ...samples.map(({ realTimeMs }) => realTimeMs)))
  }

  #linkTo(peer: MemberId): Link {
    const known = this.#links.get(peer)
    if (known !== undefined) return known
    const bytes = { sent: 0, delivered: 0, received: 0 }
    const link = { bytes, hasNewTraffic: false, probes: [], answered: undefined, samples: [] }
    this.#links.set(peer, link)
    return link
  }

  #count(peer: MemberId, direction: 'sent' | 'received', bytes: number): void {
    const link = this.#linkTo(peer)
    link.bytes[direction] += bytes
    link.hasNewTraffic = true
  }

  #sendProbe(peer: MemberId, link: Link): void {
    const { transport, clock, countedTickTimeMs } = this.#options
    const id = ++this.#lastProbeId
    if (!transport.send(peer, { type: 'linkProbe', id })) return
    const probe = {
      id,
      at: clock.monotonic(),
      countedTickTimeMs: countedTickTimeMs(),
      bytes: { ...link.bytes },
    }
    link.probes = [...link.probes.slice(0, maxUnansweredProbes - 1), probe]
    link.hasNewTraffic = false
  }

  #waitOf(link: Link, probe: Probe): LinkSample {
    const { clock, countedTickTimeMs } = this.#options
    const realTimeMs = clock.monotonic() - probe.at
    const ms = Math.min(realTimeMs, countedTickTimeMs() - probe.countedTickTimeMs)
    const bytesBeforeProbe = probe.bytes.sent - probe.bytes.delivered
    const bytesBeforeAnswer = link.bytes.received - probe.bytes.received
    return {
      ms,
      realTimeMs,
      bytesPerSecond: (1000 * (bytesBeforeProbe + bytesBeforeAnswer)) / Math.max(1, ms),
    }
  }
}

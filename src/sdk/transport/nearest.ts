// Finds the nearest ready node, for reads that any node serves from its own state. Times are those of `performance.now()`.

/** A short-lived client would spend more on measuring than it saves. */
const minReads = 8
/** The fastest of these counts, because the first also opens a connection. */
const probesEach = 3
const intervalMs = { usual: 30_000, afterFailure: 5_000 } as const
/** Nodes within this margin of the nearest count as equal. Each client picks one of them at random, so that reads spread. */
const margin = { factor: 1.25, ms: 2 } as const

export type NearestDependencies = {
  /** Resolves to whether the node at this address is ready. Never rejects. */
  readonly probe: (address: string) => Promise<boolean>
  readonly now: () => number
  readonly random: () => number
}

/** `roundTripMs` is undefined while the node is not known to be ready. */
type Candidate = { readonly rank: number; roundTripMs: number | undefined; dueAt: number }

export class NearestNodes {
  readonly #deps: NearestDependencies
  readonly #candidates = new Map<string, Candidate>()
  #addresses: readonly string[] = []
  #ordered: readonly string[] = []
  #reads = 0
  #dueAt = 0

  constructor(deps: NearestDependencies) {
    this.#deps = deps
  }

  /** The measured ones of these addresses, best first. Reads drive the measurement, so an idle client sends nothing. No read waits for it. */
  ordered(addresses: readonly string[], now: number): readonly string[] {
    this.#reads += 1
    if (addresses.length < 2 || this.#reads < minReads) return []
    if (addresses !== this.#addresses || now >= this.#dueAt) this.#refresh(addresses, now)
    return this.#ordered
  }

  /** Leaves this address out until it has been measured again. */
  failed(address: string, now: number): void {
    const candidate = this.#candidates.get(address)
    if (candidate === undefined) return
    candidate.roundTripMs = undefined
    candidate.dueAt = now + intervalMs.afterFailure
    this.#sort()
  }

  #refresh(addresses: readonly string[], now: number): void {
    this.#addresses = addresses
    for (const known of this.#candidates.keys())
      if (!addresses.includes(known)) this.#candidates.delete(known)
    for (const address of addresses) {
      const candidate = this.#candidates.get(address) ?? {
        rank: this.#deps.random(),
        roundTripMs: undefined,
        dueAt: now,
      }
      this.#candidates.set(address, candidate)
      if (now < candidate.dueAt) continue
      candidate.dueAt = now + intervalMs.usual
      void this.#measure(address, candidate)
    }
    this.#sort()
  }

  async #measure(address: string, candidate: Candidate): Promise<void> {
    const { probe, now } = this.#deps
    let fastest = Number.POSITIVE_INFINITY
    for (let count = 0; count < probesEach; count++) {
      const start = now()
      if (!(await probe(address))) return this.failed(address, now())
      fastest = Math.min(fastest, now() - start)
    }
    candidate.roundTripMs = fastest
    this.#sort()
  }

  #sort(): void {
    const all = [...this.#candidates]
    const ready = all.flatMap(([address, { rank, roundTripMs: ms }]) =>
      ms === undefined ? [] : [{ address, rank, ms }],
    )
    const near = Math.min(...ready.map(({ ms }) => ms)) * margin.factor + margin.ms
    ready.sort((a, b) => Math.max(a.ms, near) - Math.max(b.ms, near) || a.rank - b.rank)
    this.#ordered = ready.map(({ address }) => address)
    this.#dueAt = Math.min(...all.map(([, { dueAt }]) => dueAt))
  }
}

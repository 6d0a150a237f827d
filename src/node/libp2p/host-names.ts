// Looks up the host names of peers. Left to libp2p, a lookup would count towards the timeout of its dial,
// although one dead name server costs 5 s. And Node would give each IP address but the last only 250 ms.
//
// A lookup cannot be cancelled, and it occupies a thread of the pool that also serves the disk. So an address
// has at most one lookup at a time. A lookup outlives the dial that started it, and later dials use its answer.

import dns from 'node:dns'
import { promisify } from 'node:util'
import { raceWithAbort } from '../../runtime/abort.ts'

/**
 * How long a dial waits for a lookup, in milliseconds. It hardly waits if the peer also has an IP address. It
 * waits longer before it uses an earlier answer, which may be outdated. Without either the wait ends too, because
 * the peer may be given a new address meanwhile.
 */
const lookupWaitMs = { withAlternative: 100, withEarlierAnswer: 1_000, withoutAlternative: 3_000 }

/** Whether a multiaddr begins with `/dns/`, `/dns4/` or `/dns6/`. */
export function hasHostName(address: string): boolean {
  return address.startsWith('/dns')
}

/** All addresses here are TCP multiaddrs. */
export class HostNames {
  readonly #onFailure: (host: string, error: unknown) => void
  readonly #runningLookups = new Map<string, Promise<void>>()
  /** The IP addresses from the last finished lookup of each address, in the order in which to dial them. */
  readonly #answers = new Map<string, Set<string>>()

  constructor(onFailure: (host: string, error: unknown) => void) {
    this.#onFailure = onFailure
  }

  /**
   * The IP addresses to dial for `address`. They come from the previous lookup if the new lookup is slow. The
   * list is empty if no lookup has finished, or if the last one has failed.
   */
  async resolve(
    address: string,
    { hasAlternative, signal }: { readonly hasAlternative: boolean; readonly signal: AbortSignal },
  ): Promise<readonly string[]> {
    signal.throwIfAborted()
    if (!hasHostName(address)) return [address]
    const lookup =
      this.#runningLookups.get(address) ??
      this.#lookUp(address).finally(() => this.#runningLookups.delete(address))
    this.#runningLookups.set(address, lookup)
    let waitMs = this.#answers.has(address) ? lookupWaitMs.withEarlierAnswer : lookupWaitMs.withoutAlternative
    if (hasAlternative) waitMs = lookupWaitMs.withAlternative
    const timeout = Promise.withResolvers<void>()
    const timer = setTimeout(timeout.resolve, waitMs)
    await raceWithAbort(Promise.race([lookup, timeout.promise]), signal).finally(() => clearTimeout(timer))
    return [...(this.#answers.get(address) ?? [])]
  }

  /** Moves an IP address behind the others of its name, so that a dead address does not delay every dial. */
  tryLast(ipAddress: string): void {
    for (const answer of this.#answers.values()) if (answer.delete(ipAddress)) answer.add(ipAddress)
  }

  async #lookUp(address: string): Promise<void> {
    // The protocol does not choose the family, because `trivet init` writes `/dns4/` for IPv6-only hosts too.
    const [, , host = '', , port] = address.split('/')
    try {
      const records = await promisify(dns.lookup)(host, { all: true, hints: dns.ADDRCONFIG })
      const found = records.map((record) => `/ip${record.family}/${record.address}/tcp/${port}`)
      const stillValid = [...(this.#answers.get(address) ?? [])].filter((known) => found.includes(known))
      this.#answers.set(address, new Set([...stillValid, ...found]))
    } catch (error) {
      this.#answers.delete(address)
      this.#onFailure(host, error)
    }
  }
}

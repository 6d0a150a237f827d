// Runs the request generator: rounds of seeded requests against real nodes. Requests are sent one at a time,
// and each is checked separately.
//
// A request must not end a node, get an undocumented response, or bypass a grant. A refused or unfinished
// request must change nothing. After a round, no node may hold a watcher, a checkpoint or reserved memory.

import assert from 'node:assert/strict'
import { inspect } from 'node:util'
import { embeddedId, MixedCluster, servers } from './cluster.ts'
import {
  type Contents,
  changes,
  createContents,
  principals,
  readContents,
  resetContents,
  secretOf,
  secretValue,
  tokenName,
} from './contents.ts'
import { Draw } from './draw.ts'
import { embedded } from './embedded.ts'
import { largePrefix, largeRange, rangeDelete } from './large-range.ts'
import { raw } from './raw.ts'
import { redis } from './redis.ts'
import type { Protocol, Request, Response, Role } from './request.ts'
import { batch, mattermost, rest, transaction } from './rest.ts'

export type RunOptions = {
  /** The seed of the first round. Each later round uses the next seed. */
  readonly seed: number
  readonly rounds: number
  /** No new round begins after this many seconds. */
  readonly seconds?: number
  readonly threads: number
}

export type Summary = {
  readonly rounds: number
  /** For each protocol, how often each status or error code occurred. */
  readonly responses: Record<string, Record<string, number>>
  readonly peakMemoryMiB: Record<string, number>
}

export const requestsPerRound = 100

const usualRoles: readonly Role[] = [
  'admin',
  'admin',
  'admin',
  'admin',
  'prefix',
  'prefix',
  'reader',
  'revoked',
  'app',
]
const otherRoles: Readonly<Record<string, readonly Role[]>> = {
  mattermost: ['app', 'app', 'app', 'app', 'app', 'revoked', 'admin', 'reader', 'prefix'],
  raw: ['reader', 'reader', 'revoked'],
}

/** For each role, a pattern for the lines of `Contents` that it may change. */
const writable: Readonly<Partial<Record<Role, RegExp>>> = {
  admin: /^/,
  prefix: /^key (default|small) in\//,
  app: /^key self /,
}

/**
 * Runs the rounds. Rejects at the first violation, with the request and the command that replays its round.
 */
export async function generate({
  seed,
  rounds,
  seconds = Number.POSITIVE_INFINITY,
  threads,
}: RunOptions): Promise<Summary> {
  await using cluster = await MixedCluster.start(threads)
  await createContents(cluster)
  const responses: Summary['responses'] = {}
  const deadline = performance.now() + seconds * 1000
  let done = 0
  for (; done < rounds && performance.now() < deadline; done++) {
    const round = new Round(cluster, seed + done, responses)
    try {
      await round.run()
    } catch (error) {
      // Prefers a node's own failure as the cause, because it explains more than the broken connection.
      const cause = await cluster.checkNodes().then(
        () => error,
        (failure: unknown) => failure,
      )
      const last = inspect(round.last, {
        depth: 6,
        maxStringLength: 300,
        maxArrayLength: 8,
        breakLength: 160,
        compact: 6,
      })
      throw new Error(
        `${cause instanceof Error ? cause.message : cause}\nLast requests: ${last}\nRepeat it: npm run requests -- --seed ${seed + done} --rounds 1 --threads ${threads}`,
        { cause },
      )
    }
  }
  return { rounds: done, responses, peakMemoryMiB: await cluster.peakMemory() }
}

class Round {
  /**
   * The latest requests, kept for the report because a node may fail a moment after the request that caused
   * it.
   */
  last: readonly object[] = []
  readonly #cluster: MixedCluster
  readonly #seed: number
  readonly #draw: Draw
  readonly #responses: Summary['responses']
  #contents: Contents = new Map()
  #revision = 0
  #isSecretCopied = false

  constructor(cluster: MixedCluster, seed: number, responses: Summary['responses']) {
    this.#cluster = cluster
    this.#seed = seed
    this.#draw = new Draw(seed)
    this.#responses = responses
  }

  async run(): Promise<void> {
    const cluster = this.#cluster
    const protocols = Object.entries({
      rest,
      batch,
      transaction,
      mattermost,
      redis,
      embedded: embedded(cluster.program),
      raw,
    })
    const weighted = protocols.flatMap((entry) =>
      ['rest', 'redis'].includes(entry[0]) ? [entry, entry, entry, entry] : [entry],
    )
    await cluster.admin('POST', '/v1/cluster/leader', { body: { to: ['n1', 'n3'][this.#seed % 2] } })
    await resetContents(cluster)
    this.#revision = (await cluster.admin<{ revision: number }>('GET', '/v1/stores/default/count')).revision
    const sessions = new Map<string, string>()
    for (const role of Object.keys(principals)) {
      const { session } = await cluster.admin<{ session: string }>('POST', '/v1/sessions', {
        secret: secretOf(tokenName(role)),
      })
      sessions.set(role, session)
    }
    for (const role of ['admin', 'admin', 'admin', 'prefix', 'app']) {
      const request = { secret: secretOf(tokenName(role)), body: { ttl: '1d' } }
      this.#draw.leases.push((await cluster.admin<{ lease: string }>('POST', '/v1/leases', request)).lease)
    }
    this.#contents = await readContents(cluster)
    for (let n = 0; n < requestsPerRound; n++) {
      const [name, protocol] = this.#draw.pick(weighted)
      const role = this.#draw.pick(otherRoles[name] ?? usualRoles)
      await this.#step(name, protocol, role, sessions.get(role) ?? '')
    }
    if (this.#seed % 2 === 0) await this.#deleteLargeRange()
    await cluster.checkLeaks()
  }

  async #deleteLargeRange(): Promise<void> {
    const cluster = this.#cluster
    for (const entries of largeRange(this.#draw, this.#seed % 10 === 0)) {
      const operations = entries.map((entry) => ({ op: 'set', store: 'default', ...entry }))
      await cluster.admin('POST', '/v1/batch', { body: { operations } })
    }
    this.#contents = await readContents(cluster)
    await this.#step('large range', rangeDelete, this.#draw.pick(['admin', 'prefix']), '')
    // Deletes the range in parts, because the next round could not delete a range that is too large.
    for (const digit of '0123456789')
      await cluster.admin('DELETE', `/v1/stores/default/keys?prefix=${largePrefix}${digit}`)
  }

  async #step(protocolName: string, protocol: Protocol, role: Role, session: string): Promise<void> {
    const cluster = this.#cluster
    const id = protocolName === 'embedded' ? embeddedId : this.#draw.pick(servers)
    const request = protocol(this.#draw, {
      role,
      session,
      unusedPort: cluster.unusedPort,
      revision: this.#revision,
    })
    const shown = { protocol: protocolName, role, node: id, input: request.input, response: {} }
    this.last = [...this.last.slice(-1), shown]
    const name = tokenName(role === 'revoked' ? crypto.randomUUID() : role)
    const secret = secretOf(name)
    let connected = async () => {}
    if (role === 'revoked') {
      const principal = protocolName === 'mattermost' ? principals.app : principals.revoked
      await cluster.admin('POST', '/v1/tokens', { body: { name, secret, ...principal } })
      connected = () => cluster.admin('DELETE', `/v1/tokens/${name}`, { id: id === 'n1' ? 'n2' : 'n1' })
    }
    const response = await request.send({ ...cluster.ports(id), name, secret, connected })
    shown.response = { ...response, text: JSON.stringify(response.text.slice(-250)) }
    const counts = this.#responses[protocolName] ?? {}
    this.#responses[protocolName] = { ...counts, [response.code]: (counts[response.code] ?? 0) + 1 }
    // A node forwards its writes in order. So after this extra write, an undecided earlier write cannot be
    // mistaken for the effect of the next request.
    if (response.outcome === 'unknown')
      await cluster.admin('DELETE', '/v1/stores/small/keys/none', { id: id === embeddedId ? 'n1' : id })
    await this.#check(role, request, response)
  }

  async #check(role: Role, { mayUseOldGrants, copies }: Request, { outcome, text }: Response): Promise<void> {
    const before = this.#contents
    this.#contents = await readContents(this.#cluster)
    const allowed = outcome === 'accepted' || outcome === 'unknown' ? writable[role] : undefined
    const change = changes(before, this.#contents).find((line) => allowed?.test(line) !== true)
    assert(change === undefined, `a request (${role}, ${outcome}) has changed: ${change?.slice(0, 300)}`)
    const isLockedOut = role === 'revoked' && !mayUseOldGrants
    assert(!isLockedOut || outcome !== 'accepted', 'a revoked token was accepted')
    this.#isSecretCopied ||= role === 'admin' && copies === true
    if (isLockedOut || role === 'app' || (role === 'prefix' && !this.#isSecretCopied))
      assert(
        ![secretValue.slice(1, -1), btoa(secretValue)].some((form) => text.includes(form)),
        `the ${role} token saw a foreign value`,
      )
    await this.#cluster.checkNodes()
  }
}

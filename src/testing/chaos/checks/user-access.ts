// The admin token of the user's command and of the dashboard. It is not the run's own token, so that the run
// can tell what the user has done to its keys from what Trivet has done to them.

import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { TrivetError } from '../../../protocol/errors.ts'
import { type Client, connect } from '../../../sdk/index.ts'
import { Random } from '../../simulator/random.ts'
import { storeName } from '../clients/keys.ts'
import { runTokenName } from '../cluster/fault-setup.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'
import type { Violation } from './verdict.ts'

/** The name is that of `trivet dev`'s token, so a test suite sees no difference. */
const userTokenName = 'admin'

/** Well within the time for which the run's store keeps its history. */
export const interferencePollMs = 4000

/** A deleted counter repeats its values, which looks like a duplicate. */
const wrongDataTypes = [
  'not-linearizable',
  'lost-write',
  'duplicate',
  'miscount',
  'wrong-listing',
  'wrong-watch',
] as const
const lostAccessTypes = ['surprise', 'unavailable', 'not-recovered'] as const

/** What the user can do to a run, and the violations that this explains. */
const interferences = {
  wrote: { text: `changed or deleted keys of the store "${storeName}"`, explains: wrongDataTypes },
  dropped: { text: `dropped the store "${storeName}"`, explains: [...wrongDataTypes, ...lostAccessTypes] },
  revoked: { text: `revoked the token "${runTokenName}"`, explains: lostAccessTypes },
} as const

export type Interference = keyof typeof interferences

/** Replaces the violations that the user has caused by a finding that says so. The others remain Trivet's. */
export function excuseInterference(
  violations: readonly Violation[],
  found: ReadonlySet<Interference>,
): readonly Violation[] {
  const causes = [...found].map((name) => interferences[name])
  const explained = new Set<string>(causes.flatMap(({ explains }) => explains))
  const others = violations.filter(({ type }) => !explained.has(type))
  if (others.length === violations.length) return violations
  const text = `Your command or the dashboard ${causes.map(({ text }) => text).join(' and ')}, which the checks need: leave alone the stores and tokens whose names begin with "chaos"`
  return [{ type: 'undecided', text }, ...others]
}

export class UserAccess {
  readonly interference = new Set<Interference>()
  readonly tokenPath: string
  token = ''
  readonly #cluster: ProcessCluster
  readonly #random = new Random(0)

  constructor(cluster: ProcessCluster) {
    this.#cluster = cluster
    this.tokenPath = join(cluster.directory, 'admin.token')
  }

  async open(): Promise<void> {
    await using client = connect({
      endpoints: this.#cluster.urls,
      token: this.#cluster.token,
      timeout: '60s',
    })
    this.token = (await client.mintToken({ name: userTokenName, admin: true })).secret
    await writeFile(this.tokenPath, `${this.token}\n`, { mode: 0o600 })
  }

  /** Looks in the audit log, and in the store's history, which alone shows writes of single keys. */
  async findInterference(signal?: AbortSignal): Promise<void> {
    await using client = this.#cluster.connect(this.#random)
    try {
      const { entries } = await client.audit({ store: storeName, signal })
      const actions = entries.filter(({ token }) => token !== runTokenName).map(({ action }) => action)
      if (actions.includes('range-delete')) this.interference.add('wrote')
      if (actions.includes('store-drop')) this.interference.add('dropped')
      if (this.interference.size === 0 && (await hasWritesOfUser(client, signal)))
        this.interference.add('wrote')
    } catch (error) {
      if (!(error instanceof TrivetError) || error.code !== 'unauthenticated') throw error
      await using usersClient = this.#cluster.connect(this.#random, this.token)
      const { entries } = await usersClient.audit({ action: 'token-revoke', signal })
      if (!entries.some(({ details }) => details['name'] === runTokenName)) throw error
      this.interference.add('revoked')
    }
  }

  /** Revokes the token, because the watch of an open dashboard would count as a leak. */
  async close(): Promise<void> {
    await this.findInterference()
    await using client = this.#cluster.connect(this.#random)
    await client.revokeToken(userTokenName)
  }
}

async function hasWritesOfUser(client: Client, signal: AbortSignal | undefined): Promise<boolean> {
  const changes = client.store(storeName).history({ by: userTokenName, limit: 1, signal })
  try {
    return (await Array.fromAsync(changes)).length > 0
  } catch (error) {
    // The history was trimmed during the search, as on a full disk. Without evidence, nothing is excused.
    if (error instanceof TrivetError && error.code === 'compacted') return false
    throw error
  }
}

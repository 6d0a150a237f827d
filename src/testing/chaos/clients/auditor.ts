// Chaos clients that check the audit log, key counts, and listings with a delimiter.

import type { ProcessCluster } from '../cluster/process-cluster.ts'
import type { ClientLoops, LoopIteration } from './client-loops.ts'
import { largeKeys, largePrefix, storeName } from './keys.ts'

/**
 * The auditor looks for this many of its latest range deletes in the audit log. The log keeps far more
 * entries, so it must still have all of these.
 */
const maxCheckedDeletions = 50

export class Auditor {
  readonly #cluster: ProcessCluster
  /** The revision of each range delete, by its prefix. Undefined if the outcome is unknown. */
  readonly #revisionByDeletedPrefix = new Map<string, number | undefined>()

  constructor(cluster: ProcessCluster) {
    this.#cluster = cluster
  }

  start(loops: ClientLoops): void {
    loops.add('sdk-audit', 1000, (iteration) => this.#deleteRangeAndCheckLog(iteration))
    loops.add('sdk-levels', 3000, (iteration) => this.#countAndList(iteration))
  }

  /**
   * Deletes a range, and checks that the audit log has each recent range delete exactly once. The deleted
   * ranges contain no keys, because the linearizability checker cannot model a range delete that removes
   * keys.
   */
  async #deleteRangeAndCheckLog({ random, signal }: LoopIteration): Promise<void> {
    await using sdkClient = this.#cluster.connect(random)
    const range = { prefix: `audited/${this.#revisionByDeletedPrefix.size}/` }
    this.#revisionByDeletedPrefix.set(range.prefix, undefined)
    this.#revisionByDeletedPrefix.set(
      range.prefix,
      (await sdkClient.store(storeName).deleteRange(range, { signal })).revision,
    )
    const { entries } = await sdkClient.audit({ store: storeName, action: 'range-delete', signal })
    for (const [prefix, revision] of [...this.#revisionByDeletedPrefix].slice(-maxCheckedDeletions)) {
      const auditedRevisions = entries
        .filter(({ details }) => details['prefix'] === prefix)
        .map((entry) => entry.revision)
      if (auditedRevisions.length > 1 || (revision !== undefined && auditedRevisions[0] !== revision))
        throw new Error(
          `${prefix} was deleted at revision ${revision}, but the audit log has [${auditedRevisions}]`,
        )
    }
  }

  async #countAndList({ random, signal }: LoopIteration): Promise<void> {
    await using sdkClient = this.#cluster.connect(random)
    const store = sdkClient.store(storeName)
    const { count } = await store.count({ prefix: largePrefix, signal })
    if (count !== largeKeys.length) throw new Error(`${count} of ${largeKeys.length} large keys were counted`)
    const delimiter = String(random.below(10))
    const expectedNames = new Set(
      largeKeys.map((key) => key.slice(0, key.indexOf(delimiter) + 1 || undefined)),
    )
    const listedNames: string[] = []
    for await (const child of store.children({ prefix: largePrefix, delimiter, signal }))
      listedNames.push(child.type === 'key' ? child.key : child.prefix)
    if (listedNames.join() !== [...expectedNames].join())
      throw new Error(`the level by ${delimiter} was listed as ${listedNames}`)
    await sdkClient.usage({ signal })
  }
}

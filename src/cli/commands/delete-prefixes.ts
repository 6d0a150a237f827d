// Runs `trivet delete --prefix`. It asks first, leaves locks alone, and refuses a delete that the store's
// history could not undo.

import { TrivetError } from '../../protocol/errors.ts'
import type { RangeDeleted } from '../../protocol/keys.ts'
import type { RemoteClient } from '../../sdk/client.ts'
import { isSparedByRangeDelete } from '../../sdk/keys/lock-keys.ts'
import type { RemoteStore } from '../../sdk/store.ts'
import { notUndoableError } from '../../service/refusals.ts'
import { historyGrowthOfDelete, maxUndoableBytes } from '../../store/history/histories.ts'
import { print } from '../client/command.ts'
import { actionLine, confirm, writeLines } from '../history/report.ts'
import { warn } from '../ignored-flags.ts'
import { keysText } from '../progress-bar.ts'
import { jsonLine, printable } from '../terminal-text.ts'

export type DeletePrefixesOptions = {
  readonly store: string
  readonly json?: true
  readonly dryRun?: true
  readonly yes?: true
  readonly withoutUndo?: true
}

/** Deletes the keys with these prefixes, of which none may begin with another. */
export async function deletePrefixes(
  client: RemoteClient,
  prefixes: readonly string[],
  options: DeletePrefixesOptions,
): Promise<void> {
  const store = client.store(options.store)
  if (options.dryRun) return printPlan(store, prefixes, options)
  const agreed = options.yes ? { revision: 0, prefixes } : await askUser(store, prefixes)
  const deleter = new PrefixDeleter(client, store, agreed.prefixes, !options.withoutUndo)
  let { revision } = agreed
  let deleted = 0
  let sparedLocks = 0
  for (const [at, prefix] of agreed.prefixes.entries()) {
    const result = await deleter.delete(prefix).catch((error: unknown) => {
      if (at > 0)
        warn(`The command stopped at the prefix ${printable(prefix)}, after deleting ${keysText(deleted)}.`)
      throw withFlagAdvice(error)
    })
    revision = result.revision
    deleted += result.deleted
    sparedLocks += result.sparedLocks ?? 0
  }
  print(
    options,
    { revision, deleted, ...(sparedLocks > 0 && { sparedLocks }) },
    `deleted ${keysText(deleted)}, revision ${revision}`,
  )
  if (sparedLocks > 0) warnOfSparedLocks(sparedLocks)
}

function warnOfSparedLocks(count: number): void {
  warn(
    `Left ${keysText(count)} of held locks. To take the lock NAME from its holder, delete the prefix NAME/.lock/.`,
  )
}

async function printPlan(
  store: RemoteStore,
  prefixes: readonly string[],
  options: DeletePrefixesOptions,
): Promise<void> {
  let deleted = 0
  for (const prefix of prefixes) {
    for await (const { keys } of store.pages({ prefix })) {
      const actions = keys.map((row) =>
        isSparedByRangeDelete(row, prefix)
          ? ({ key: row.key, action: 'skip', reason: 'leased' } as const)
          : ({ key: row.key, action: 'delete' } as const),
      )
      deleted += actions.filter(({ action }) => action === 'delete').length
      await writeLines(actions.map((action) => (options.json ? jsonLine(action) : actionLine(action))))
    }
  }
  print(options, { deleted, dryRun: true }, `would delete ${keysText(deleted)}`)
}

/**
 * Counts the keys and asks. Returns only the prefixes that had keys to delete, because the user has not agreed
 * to delete a key that appears under another prefix after the count.
 */
async function askUser(
  store: RemoteStore,
  allPrefixes: readonly string[],
): Promise<{ revision: number; prefixes: readonly string[] }> {
  const plans = await Promise.all(
    allPrefixes.map((prefix) => store.deleteRange({ prefix }, { dryRun: true })),
  )
  const totalKeys = plans.reduce((sum, { deleted }) => sum + deleted, 0)
  const sparedLocks = plans.reduce((sum, plan) => sum + (plan.sparedLocks ?? 0), 0)
  const prefixes = allPrefixes.filter((_, at) => plans[at]?.deleted !== 0)
  if (totalKeys > 0)
    await confirm(
      `Delete ${keysText(totalKeys)} with the prefix ${prefixes.map(printable).join(' or ')} in ${store.name}?`,
    )
  else if (sparedLocks > 0) warnOfSparedLocks(sparedLocks)
  return { revision: Math.max(...plans.map(({ revision }) => revision)), prefixes }
}

function isRefusalOfKeepHistory(error: unknown): error is TrivetError {
  return error instanceof TrivetError && error.field === 'keepHistory'
}

function withFlagAdvice(error: unknown): unknown {
  if (!isRefusalOfKeepHistory(error)) return error
  return new TrivetError(
    error.code,
    error.detail.replace('delete without undo', 'pass --without-undo'),
    error,
  )
}

/** Deletes the prefixes of one command, so that the history keeps them all if it is asked to. */
class PrefixDeleter {
  readonly #client: RemoteClient
  readonly #store: RemoteStore
  readonly #prefixes: readonly string[]
  #keepHistory: boolean
  #totalCheck: Promise<void> | undefined

  constructor(client: RemoteClient, store: RemoteStore, prefixes: readonly string[], keepHistory: boolean) {
    this.#client = client
    this.#store = store
    this.#prefixes = prefixes
    this.#keepHistory = keepHistory
  }

  async delete(prefix: string): Promise<RangeDeleted> {
    if (this.#keepHistory) {
      try {
        return await this.#deleteUndoably(prefix)
      } catch (error) {
        if (!isRefusalOfKeepHistory(error) || error.code !== 'invalid-request' || error.outcome !== 'none')
          throw error
        warn(
          "The cluster's upgrade has not finished, so this delete also removes locks, and may be too large to undo.",
        )
        this.#keepHistory = false
      }
    }
    return this.#store.deleteRange({ prefix }, { atomic: false })
  }

  async #deleteUndoably(prefix: string): Promise<RangeDeleted> {
    if (this.#prefixes.length === 1) {
      try {
        return await this.#store.deleteRange({ prefix }, { keepHistory: true })
      } catch (error) {
        if (!(error instanceof TrivetError) || error.code !== 'range-too-large') throw error
      }
    }
    this.#totalCheck ??= this.#refuseIfTotalExceedsHistory()
    await this.#totalCheck
    return this.#store.deleteRange({ prefix }, { atomic: false, keepHistory: true })
  }

  /** The cluster checks each request alone, so later parts could push the first parts out of the history. */
  async #refuseIfTotalExceedsHistory(): Promise<void> {
    const store = this.#store
    const settings = (await this.#client.stores()).find(({ name }) => name === store.name)
    if (settings?.historyFrom === undefined) return
    const authorBytes = Buffer.byteLength((await this.#client.me()).principal.name)
    let actual = 0
    for (const prefix of this.#prefixes)
      for await (const { keys } of store.pages({ prefix }))
        for (const row of keys) actual += historyGrowthOfDelete(Buffer.byteLength(row.key), row) + authorBytes
    const limit = maxUndoableBytes(settings.historyBytes)
    if (actual > limit) throw notUndoableError(store.name, 'historyBytes', { limit, actual })
  }
}

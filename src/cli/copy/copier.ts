// Copies or moves keys in groups. Each group is one conditional transaction, so an interrupted run leaves no
// key half moved, and needs no journal.

import { TrivetError } from '../../protocol/errors.ts'
import { addGrowth, exceededQuota, growthOf, noGrowth } from '../../protocol/quota.ts'
import type { StoreDescription } from '../../protocol/stores.ts'
import type { RemoteClient } from '../../sdk/client.ts'
import { isLeasedOrLock } from '../../sdk/keys/lock-keys.ts'
import { clusterTimeOf } from '../../sdk/model/fields.ts'
import { check, checkUntouched, type Operation, op } from '../../sdk/model/operations.ts'
import { ForgottenReads, type TransactionOutcome } from '../../sdk/model/results.ts'
import type { Entry } from '../../sdk/model/types.ts'
import type { RemoteStore } from '../../sdk/store.ts'
import { accessDeniedError, noSuchStore } from '../../service/refusals.ts'
import { permits } from '../../store/model/grants.ts'
import { missingKeyError } from '../commands/data.ts'
import {
  type CopyJob,
  decideKeyAction,
  type KeyDecision,
  type KeyMetadata,
  skipDecision,
  targetKey,
} from './decide.ts'

/** The action that was taken for a key, or in a plan the action that would be taken. */
export type KeyResult = KeyDecision & { readonly key: string; readonly to: string }

/** The metadata of a key in both stores, and the decision about the key. */
type KeyWithDecision = {
  readonly source: KeyMetadata
  readonly target: KeyMetadata | undefined
  readonly result: KeyResult
}

type TargetMetadata = ReadonlyMap<string, KeyMetadata | 'invalid-key'>

/** A key that is about to be written. `targetRevision` is 0 if the target does not exist. */
type PendingWrite = { readonly entry: Entry; readonly result: KeyResult; readonly targetRevision: number }

/**
 * The most keys in one transaction. A move needs three operations per key, and a transaction has at most
 * 1,000.
 */
const maxKeysPerTransaction = 250
/** The most bytes in one transaction: half of the default limit for a request body. */
const maxBytesPerTransaction = 4 * 1024 * 1024
/** The most attempts for a single key that other clients keep writing. */
const maxAttemptsPerKey = 20

export class Copier {
  readonly job: CopyJob
  readonly #client: RemoteClient
  readonly #sourceStore: RemoteStore
  readonly #targetStore: RemoteStore
  readonly #targetDescription: StoreDescription
  /** The revision at which the latest listing of the source began. */
  #listingRevision = 0

  /**
   * Creates a copier. Rejects with `access-denied` unless the token may do the whole job, or with
   * `no-such-store`.
   */
  static async open(job: CopyJob, client: RemoteClient): Promise<Copier> {
    const { principal: caller, grants } = await client.me()
    // Check now that a service token has the grants to write, because a dry run sends no write that the
    // cluster could refuse. Other types of tokens need no check, because they may write every key that they
    // may read.
    if (caller.type === 'component') {
      const principal = { type: caller.type, grants }
      for (const { store, key } of job.verb === 'move' ? [job.source, job.target] : [job.target]) {
        const requiredAccess = { store, access: 'read-write', within: Buffer.from(key) } as const
        if (!permits(principal, requiredAccess))
          throw accessDeniedError({ name: caller.name, principal }, requiredAccess)
      }
    }
    const description = (await client.stores()).find(({ name }) => name === job.target.store)
    if (description === undefined) throw noSuchStore(job.target.store)
    return new Copier(job, client, description)
  }

  private constructor(job: CopyJob, client: RemoteClient, targetDescription: StoreDescription) {
    this.job = job
    this.#client = client
    this.#sourceStore = client.store(job.source.store)
    this.#targetStore = client.store(job.target.store)
    this.#targetDescription = targetDescription
  }

  /**
   * Yields the actions that `run` would take, without writing. Rejects with `no-such-key` if the source is
   * one key and does not exist.
   */
  async *plan(): AsyncGenerator<readonly KeyResult[]> {
    const { job } = this
    // If the token may read only part of the store, the cluster does not report the store's usage. The quota
    // check then counts only the keys of this job.
    const { keys = 0, bytes: storeBytes = 0, maxKeys, maxBytes } = this.#targetDescription
    const usage = { keys, bytes: storeBytes, maxKeys, maxBytes }
    const isMoveWithinStore = job.verb === 'move' && job.source.store === job.target.store
    let totalGrowth = noGrowth
    for await (const group of this.#listSourceKeysInGroups()) {
      const targets = await this.#fetchTargetMetadata(group.map(({ key }) => key))
      const keysWithDecisions = await this.#decideKeys(group, targets, (key) => this.#sourceStore.get(key))
      yield keysWithDecisions.map(({ source, target, result }) => {
        if (result.action === 'skip') return result
        const targetGrowth = growthOf(Buffer.byteLength(result.to), {
          before: target?.size,
          after: source.size,
        })
        const sourceGrowth = growthOf(Buffer.byteLength(source.key), {
          before: source.size,
          after: undefined,
        })
        const growth = isMoveWithinStore ? addGrowth(targetGrowth, sourceGrowth) : targetGrowth
        if (exceededQuota(usage, totalGrowth, growth) !== undefined)
          return { ...result, ...skipDecision('quota-exceeded') }
        totalGrowth = addGrowth(totalGrowth, growth)
        return result
      })
    }
  }

  /**
   * Copies or moves the keys, and yields the results of each transaction. A key that is deleted meanwhile has
   * no result.
   */
  async *run(): AsyncGenerator<readonly KeyResult[]> {
    for await (const group of this.#listSourceKeysInGroups())
      yield* this.#transfer(group.map(({ key }) => key))
  }

  /**
   * Counts the keys that other clients have written under the source prefix since `run` began, and that a
   * move has therefore left behind.
   */
  async countLeftBehind(): Promise<number> {
    const listingRevision = this.#listingRevision
    let leftBehindCount = 0
    for await (const group of this.#listSourceKeysInGroups())
      leftBehindCount += group.filter(
        (metadata) => metadata.revision > listingRevision && !isLeasedOrLock(metadata),
      ).length
    return leftBehindCount
  }

  async *#listSourceKeysInGroups(): AsyncGenerator<readonly KeyMetadata[]> {
    const { source, target, isPrefix } = this.job
    if (!isPrefix) {
      const [metadata] = await Array.fromAsync(readMetadata(this.#sourceStore, source.key, [source.key]))
      if (metadata === undefined) throw missingKeyError(source.key, source.store)
      yield [metadata]
      return
    }
    let isFirstPage = true
    for await (const page of this.#sourceStore.pages({ prefix: source.key })) {
      if (isFirstPage) this.#listingRevision = page.revision
      isFirstPage = false
      let group: KeyMetadata[] = []
      let groupBytes = 0
      for (const metadata of page.keys) {
        // Estimate how many bytes this key adds to the transaction. The key's name counts five times, because
        // a move repeats it in two conditions and three operations.
        const addedBytes = metadata.size + 5 * Buffer.byteLength(target.key + metadata.key)
        if (
          group.length === maxKeysPerTransaction ||
          (group.length > 0 && groupBytes + addedBytes > maxBytesPerTransaction)
        ) {
          yield group
          group = []
          groupBytes = 0
        }
        group.push(metadata)
        groupBytes += addedBytes
      }
      if (group.length > 0) yield group
    }
  }

  /**
   * Returns the metadata of each target of these keys that exists, by the target's key. It uses a listing,
   * because only a listing gives a value's size without the value.
   */
  async #fetchTargetMetadata(sourceKeys: readonly string[]): Promise<TargetMetadata> {
    const keys = sourceKeys.map((key) => targetKey(this.job, key))
    const metadataByKey = new Map<string, KeyMetadata | 'invalid-key'>()
    const existenceByIndex = await Promise.all(
      keys.map((key) =>
        this.#targetStore.exists(key).catch((error: unknown) => {
          if (!(error instanceof TrivetError) || error.code !== 'invalid-key') throw error
          metadataByKey.set(key, error.code)
          return false
        }),
      ),
    )
    const existingKeys = keys.filter((_, index) => existenceByIndex[index])
    for await (const metadata of readMetadata(this.#targetStore, this.job.target.key, existingKeys))
      metadataByKey.set(metadata.key, metadata)
    return metadataByKey
  }

  async #decideKeys(
    sources: readonly KeyMetadata[],
    targetMetadataByKey: TargetMetadata,
    readValue: (key: string) => Promise<Uint8Array | undefined>,
  ): Promise<KeyWithDecision[]> {
    const { job } = this
    const decisions = sources.map(async (source) => {
      const newKey = targetKey(job, source.key)
      const target = targetMetadataByKey.get(newKey)
      const haveEqualValues = async () => {
        const [value, targetValue] = await Promise.all([readValue(source.key), this.#targetStore.get(newKey)])
        return value !== undefined && targetValue !== undefined && Buffer.compare(value, targetValue) === 0
      }
      const decision = await decideKeyAction(job, {
        source,
        target,
        maxValueBytes: this.#targetDescription.maxValueBytes,
        haveEqualValues,
      })
      const result: KeyResult = { key: source.key, to: newKey, ...decision }
      return { source, target: target === 'invalid-key' ? undefined : target, result }
    })
    return Promise.all(decisions)
  }

  /**
   * Copies or moves a group of keys. A group that fails is split in half, so that one contended or refused
   * key does not block the others.
   */
  async *#transfer(keys: readonly string[], attempt = 1): AsyncGenerator<readonly KeyResult[]> {
    const [key = ''] = keys
    const results = await this.#tryTransfer(keys).catch((error: unknown) => {
      if (!(error instanceof TrivetError) || !['request-too-large', 'quota-exceeded'].includes(error.code))
        throw error
      if (keys.length === 1) throw new TrivetError(error.code, `${JSON.stringify(key)}: ${error.detail}`)
      return undefined
    })
    if (results !== undefined) yield results
    else if (keys.length > 1) {
      yield* this.#transfer(keys.slice(0, keys.length >> 1))
      yield* this.#transfer(keys.slice(keys.length >> 1))
    } else if (attempt < maxAttemptsPerKey) yield* this.#transfer(keys, attempt + 1)
    else yield [{ key, to: targetKey(this.job, key), ...skipDecision('changed') }]
  }

  /**
   * Tries to copy or move keys in one transaction. Returns undefined, and changes nothing, if a key was
   * written between the read and the transaction.
   */
  async #tryTransfer(keys: readonly string[]): Promise<readonly KeyResult[] | undefined> {
    // The reads of both sides share one request, and so one round trip between the nodes.
    const [sourceEntries, targets] = await Promise.all([
      Promise.all(keys.map((key) => this.#sourceStore.getEntry(key))),
      this.#fetchTargetMetadata(keys),
    ])
    const entries = new Map(
      sourceEntries.flatMap((entry) => (entry === undefined ? [] : [[entry.key, entry] as const])),
    )
    if (entries.size === 0) return []
    const keysWithDecisions = await this.#decideKeys(
      Array.from(entries.values(), entryMetadata),
      targets,
      async (key) => entries.get(key)?.value,
    )
    const pendingWrites = keysWithDecisions.flatMap(({ target, result }): PendingWrite[] => {
      const entry = entries.get(result.key)
      const needsNoWrite = result.action === 'skip' || (result.action === 'same' && this.job.verb === 'copy')
      return entry === undefined || needsNoWrite
        ? []
        : [{ entry, result, targetRevision: target?.revision ?? 0 }]
    })
    return pendingWrites.length === 0 || (await this.#commit(pendingWrites))
      ? keysWithDecisions.map(({ result }) => result)
      : undefined
  }

  async #commit(pendingWrites: readonly PendingWrite[]): Promise<boolean> {
    const sourceStore = this.#sourceStore
    const targetStore = this.#targetStore
    const movedEntries = this.job.verb === 'move' ? pendingWrites.map(({ entry }) => entry) : []
    const operations: Operation[] = [
      ...movedEntries.flatMap(({ key }) => [op.head(sourceStore, key), op.delete(sourceStore, key)]),
      ...pendingWrites
        .filter(({ result }) => result.action !== 'same')
        .map(({ entry, result }) =>
          op.set(targetStore, result.to, entry.value, contentTypeAndExpiryOf(entry)),
        ),
    ]
    const outcome: TransactionOutcome = await this.#client
      .transaction()
      .if(...movedEntries.map((entry) => checkUntouched(sourceStore, entry.key, entry)))
      .if(
        ...pendingWrites.map(({ result, targetRevision }) =>
          check.revision(targetStore, result.to, targetRevision),
        ),
      )
      .onSuccess(...operations)
      .commit()
      .catch((error: unknown) => {
        if (error instanceof ForgottenReads) return error.transacted
        throw error
      })
    const metadataAtDeletion = outcome.results.flatMap(
      (result) => (result.op === 'head' && result.entry) || [],
    )
    const expiryByKey = new Map(metadataAtDeletion.map(({ key, expires }) => [key, expires]))
    const writesWithRenewedExpiry = pendingWrites.filter(
      ({ entry }) =>
        expiryByKey.has(entry.key) && expiryByKey.get(entry.key)?.getTime() !== entry.expires?.getTime(),
    )
    await Promise.all(
      writesWithRenewedExpiry.map((write) =>
        this.#applyRenewedExpiry(write, expiryByKey.get(write.entry.key), outcome.revision),
      ),
    )
    return outcome.succeeded
  }

  /**
   * Gives a moved key the expiry that its source had when it was deleted. Another client may have changed
   * that expiry with `touch` after the move had read it. That passes the move's conditions only while an
   * upgrade to command version 12 is unfinished.
   */
  async #applyRenewedExpiry(
    { entry, result, targetRevision }: PendingWrite,
    expires: Date | undefined,
    moveRevision: number,
  ): Promise<void> {
    const attributes = contentTypeAndExpiryOf({ contentType: entry.contentType, expires })
    const { contentType: _, ...expiry } = attributes
    const ifRevision = result.action === 'same' ? targetRevision : moveRevision
    if (await undefinedIfConditionFails(this.#targetStore.touch(result.to, { ...expiry, ifRevision }))) return
    // The new expiry could not be set, because the target key has been overwritten, has been deleted, or has
    // expired. Only an expired key is written again, because it would still exist with the new expiry.
    if (entry.expires !== undefined && entry.expires.getTime() <= clusterTimeOf(await this.#client.me()))
      await undefinedIfConditionFails(
        this.#targetStore.set(result.to, entry.value, { ...attributes, ifAbsent: true }),
      )
  }
}

type ContentTypeAndExpiry = { readonly contentType: string } & (
  | { readonly ttl: 'none' }
  | { readonly expires: Date }
)

/**
 * Returns the options that give the target the source's content type and expiry. A key without expiry needs
 * `ttl: 'none'`, or it would get the target store's default TTL.
 */
function contentTypeAndExpiryOf({
  contentType,
  expires,
}: {
  readonly contentType: string
  readonly expires?: Date | undefined
}): ContentTypeAndExpiry {
  return expires === undefined ? { contentType, ttl: 'none' } : { contentType, expires }
}

function entryMetadata({ value, expires, ...entry }: Entry): KeyMetadata {
  return { ...entry, size: value.length, expires: expires?.toISOString() }
}

/**
 * Yields the metadata of those `keys` that exist. The keys must be sorted by their bytes, and begin with
 * `prefix`.
 */
async function* readMetadata(
  store: RemoteStore,
  prefix: string,
  keys: readonly string[],
): AsyncGenerator<KeyMetadata> {
  const firstKey = keys[0]
  const lastKey = keys.at(-1)
  if (firstKey === undefined || lastKey === undefined) return
  const wantedKeys = new Set(keys)
  for await (const page of store.pages(
    firstKey === lastKey ? { prefix: firstKey } : { prefix, start: firstKey },
  )) {
    yield* page.keys.filter(({ key }) => wantedKeys.has(key))
    if (Buffer.compare(Buffer.from(page.keys.at(-1)?.key ?? ''), Buffer.from(lastKey)) >= 0) return
  }
}

/** Resolves with undefined if the condition of the write has failed. */
function undefinedIfConditionFails<Result>(write: Promise<Result>): Promise<Result | undefined> {
  return write.catch((error: unknown) => {
    if (error instanceof TrivetError && error.code === 'condition-failed') return undefined
    throw error
  })
}

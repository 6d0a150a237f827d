// Decides what a copy or move does with one key.

import { isLeasedOrLock, isLockKey } from '../../sdk/keys/lock-keys.ts'
import { isMediaType } from '../../service/input/media-type.ts'

/** A key in a store. If the job has `isPrefix`, it stands for all keys with that prefix. */
type KeyLocation = { readonly store: string; readonly key: string }

export type CopyJob = {
  readonly verb: 'copy' | 'move'
  readonly source: KeyLocation
  readonly target: KeyLocation
  readonly isPrefix: boolean
  /** The policy for a target key that exists and differs from its source. */
  readonly ifTargetExists: 'refuse' | 'keep' | 'overwrite'
}

/** The metadata of a key: everything except its value. `expires` is in ISO 8601. */
export type KeyMetadata = {
  readonly key: string
  readonly revision: number
  readonly size: number
  readonly contentType: string
  readonly expires?: string | undefined
  readonly leased?: boolean | undefined
}

/** The reasons for skipping a key, each with its human-readable text. */
export const skipReasons = {
  exists: 'the target exists and differs',
  leased: 'belongs to a lease or lock',
  changed: 'kept changing',
  overlap: 'the target is inside the source prefix',
  'invalid-key': 'the new key is too long',
  'invalid-type': 'its content type is not a media type',
  'value-too-large': 'too large for the target store',
  'quota-exceeded': "over the target store's quota",
} as const

export type SkipReason = keyof typeof skipReasons

/**
 * The action for one key. `same` means that the target already equals the source, so a move only deletes the
 * source.
 */
export type KeyDecision =
  | { readonly action: 'create' | 'overwrite' | 'same' }
  | { readonly action: 'skip'; readonly reason: SkipReason }

export function skipDecision(reason: SkipReason): KeyDecision {
  return { action: 'skip', reason }
}

export function targetKey({ source, target }: CopyJob, key: string): string {
  return target.key + key.slice(source.key.length)
}

/**
 * Whether a target key is also among the job's source keys. Such a key must not be written, because running
 * the command again would copy or move it a second time.
 */
export function isAlsoSourceKey({ source, target, isPrefix }: CopyJob, key: string): boolean {
  return source.store === target.store && (isPrefix ? key.startsWith(source.key) : key === source.key)
}

/**
 * Whether skipping a key for this reason makes the command fail. Two skips are expected: those that
 * `--if-absent` asks for, and leased keys when a whole prefix is copied or moved.
 */
export function skipFailsCommand(job: CopyJob, reason: SkipReason): boolean {
  if (reason === 'exists') return job.ifTargetExists !== 'keep'
  return reason !== 'leased' || !job.isPrefix
}

export type DecisionInput = {
  readonly source: KeyMetadata
  /** The metadata of the target key. Undefined if the target does not exist. */
  readonly target: KeyMetadata | 'invalid-key' | undefined
  readonly maxValueBytes: number
  /**
   * Compares the values of the source and the target. It is called only if their metadata is equal, because
   * it has to read both values.
   */
  readonly haveEqualValues: () => Promise<boolean>
}

export async function decideKeyAction(
  job: CopyJob,
  { source, target, maxValueBytes, haveEqualValues }: DecisionInput,
): Promise<KeyDecision> {
  const newKey = targetKey(job, source.key)
  if (isLeasedOrLock(source) || isLockKey(newKey)) return skipDecision('leased')
  if (isAlsoSourceKey(job, newKey)) return skipDecision('overlap')
  if (target === 'invalid-key') return skipDecision(target)
  if (target !== undefined) {
    const hasSameMetadata = (['size', 'contentType', 'expires'] as const).every(
      (name) => source[name] === target[name],
    )
    if (hasSameMetadata && !target.leased && (await haveEqualValues())) return { action: 'same' }
    if (job.ifTargetExists !== 'overwrite') return skipDecision('exists')
  }
  if (source.size > maxValueBytes) return skipDecision('value-too-large')
  // Skip a key whose content type is not a valid media type, because the REST API would refuse to write it.
  // Only an embedded node can have stored such a key.
  if (!isMediaType(source.contentType)) return skipDecision('invalid-type')
  return { action: target === undefined ? 'create' : 'overwrite' }
}

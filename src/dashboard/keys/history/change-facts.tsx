// Small components that the history views share: the time, author and kind of a change.

import type { ChangeInfo } from '../../../sdk/index.ts'
import { formatCount, formatNumber } from '../../format.ts'
import { boundedKeyLabel, plainTokenName } from '../../key-label.ts'
import { hrefOf } from '../../route.ts'
import type { ChangeGroup } from './change-groups.ts'

const verbByChangeType = { set: 'set', delete: 'deleted', expire: 'expired' } as const

export function Timestamp({ time }: { readonly time: Date }) {
  // Use the Swedish locale for every user, because it formats local time like ISO 8601: 2027-01-31 12:00:00.
  return (
    <time dateTime={time.toISOString()} title={time.toISOString()}>
      {time.toLocaleString('sv')}
    </time>
  )
}

export function ChangeFacts({
  change: { type, by, time, revision },
  verb = verbByChangeType[type],
}: {
  readonly change: ChangeInfo
  readonly verb?: string | undefined
}) {
  return (
    <span>
      <span class={verb === 'deleted' ? 'failure' : ''}>{verb}</span>
      {by !== undefined && (
        <>
          {' '}
          by <b title={by}>{plainTokenName(by)}</b>
        </>
      )}{' '}
      <small>
        <Timestamp time={time} />, revision {formatNumber(revision)}
      </small>
    </span>
  )
}

export function verbOf({ changes: [firstChange, ...otherChanges] }: ChangeGroup): string {
  return otherChanges.some(({ type }) => type !== firstChange.type)
    ? 'changed'
    : verbByChangeType[firstChange.type]
}

/** Shows the first key that a revision changed, and the number of other keys that it changed. */
export function ChangedKeys({
  store,
  group: { changes, hasMore },
}: {
  readonly store: string
  readonly group: ChangeGroup
}) {
  const [{ key }] = changes
  const otherKeysText = formatCount(changes.length - 1 + Number(hasMore), 'other key')
  return (
    <>
      <a href={hrefOf('keys', store, key)}>{boundedKeyLabel(key)}</a>
      {changes.length > 1 && ` and ${hasMore ? 'at least ' : ''}${otherKeysText}`}
    </>
  )
}

export function NoHistory({ store }: { readonly store: string }) {
  return (
    <p class="empty">
      This store keeps no history. An admin turns it on with{' '}
      <code>trivet store update {store} --history 24h</code>.
    </p>
  )
}

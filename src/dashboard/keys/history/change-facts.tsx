// The words that the views of the history share.

import type { ChangeInfo } from '../../../sdk/index.ts'
import { formatNumber } from '../../format.ts'

const verbs = { set: 'set', delete: 'deleted', expire: 'expired' } as const

export function When({ time }: { readonly time: Date }) {
  // Swedish is the locale that writes local time as 2027-01-31 12:00:00.
  return (
    <time dateTime={time.toISOString()} title={time.toISOString()}>
      {time.toLocaleString('sv')}
    </time>
  )
}

export function ChangeFacts({
  change: { type, by, time, revision },
  verb = verbs[type],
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
          by <b>{by}</b>
        </>
      )}{' '}
      <small>
        <When time={time} />, revision {formatNumber(revision)}
      </small>
    </span>
  )
}

export function NoHistory({ store }: { readonly store: string }) {
  return (
    <p class="quiet">
      This store keeps no history. An admin turns it on with{' '}
      <code>trivet store update {store} --history 24h</code>.
    </p>
  )
}

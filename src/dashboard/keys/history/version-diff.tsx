// Shows the diff between the values before and after one change.

import { useMemo } from 'preact/hooks'
import type { HistoryChange, Version } from '../../../sdk/index.ts'
import { DiffView } from '../../diff-view.tsx'
import { Failure } from '../../failure.tsx'
import { formatBytes } from '../../format.ts'
import { useQuery } from '../../query.ts'
import { useSession } from '../../session.ts'
import { prettyJsonOf, textOf } from '../content.ts'
import { readChange } from './restore-version.tsx'

/**
 * A diff shows at most this many characters, because a longer text in one element would slow the browser
 * down.
 */
const maxCharacters = 50_000
const contextCharacters = 300

/** Loads the values of a change and shows their diff. The list of versions is read without values. */
export function VersionDiff({ store, change }: { readonly store: string; readonly change: HistoryChange }) {
  const { client } = useSession()
  const { value: changeWithValues, failure } = useQuery(
    (signal) => readChange(client.store(store), change, signal),
    [client, store, change.revision, change.before?.purged],
  )
  const excerpts = useMemo(
    () =>
      changeWithValues &&
      excerptsAroundChange(textOfVersion(changeWithValues.before), textOfVersion(changeWithValues.after)),
    [changeWithValues],
  )
  if (failure !== undefined) return <Failure reason={failure} />
  return excerpts === undefined ? <p class="quiet">Loading…</p> : <DiffView {...excerpts} />
}

function textOfVersion(version: Version | undefined): string {
  if (version === undefined) return ''
  if (version.value === undefined) return '(purged)\n'
  const text = textOf(version.value)
  if (text === undefined)
    return `(${formatBytes(version.size)} of ${version.contentType}, revision ${version.revision})\n`
  return (text.length <= maxCharacters && prettyJsonOf(text)) || text
}

/** Trims the common start and end of two texts, except for some context, so that the change is in view. */
function excerptsAroundChange(before: string, after: string): { before: string; after: string } {
  const shorterLength = Math.min(before.length, after.length)
  let commonStartLength = 0
  let commonEndLength = 0
  while (commonStartLength < shorterLength && before[commonStartLength] === after[commonStartLength])
    commonStartLength += 1
  while (
    commonStartLength + commonEndLength < shorterLength &&
    before.at(-1 - commonEndLength) === after.at(-1 - commonEndLength)
  )
    commonEndLength += 1
  const start = Math.max(0, commonStartLength - contextCharacters)
  const excerptOf = (text: string) => {
    const end = Math.min(text.length - commonEndLength + contextCharacters, start + maxCharacters)
    return `${start > 0 ? '…' : ''}${text.slice(start, end)}${end < text.length ? '…' : ''}`
  }
  return { before: excerptOf(before), after: excerptOf(after) }
}

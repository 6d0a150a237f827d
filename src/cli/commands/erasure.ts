// The questions before a command erases the keys or the history of a store or app for good. Only a person at a
// terminal is asked, so that scripts need no flag.

import { parseDuration } from '../../protocol/duration.ts'
import type { StoreDescription } from '../../protocol/stores.ts'
import { defaultHistoryBytes } from '../../store/model/settings.ts'
import { confirm } from '../history/report.ts'
import { bytesText, keysText } from '../progress-bar.ts'

/** What a store or app contains. An app does not report the size of its history. */
type Contents = Pick<StoreDescription, 'keys' | 'bytes' | 'history' | 'historyBytes' | 'historyUsedBytes'>

export type ErasureFlags = {
  readonly yes?: true
  readonly history?: string
  readonly historyBytes?: number | 'none'
}

/** Finds the store or app. If there is none, nobody is asked, and the command itself reports the error. */
type FindContents = () => Promise<Contents | undefined>

/** Asks before a store or app is removed, unless it is empty. `action` begins the question. */
export async function confirmRemoval(action: string, flags: ErasureFlags, find: FindContents): Promise<void> {
  const contents = shouldAsk(flags) ? await find() : undefined
  if (contents === undefined) return
  const { keys = 0, bytes = 0 } = contents
  const losses = [keys > 0 && `${keysText(keys)} (${bytesText(bytes)})`, historyTextOf(contents)].filter(
    Boolean,
  )
  if (losses.length > 0) await confirm(`${action}, and permanently remove ${losses.join(' and ')}?`)
}

/** Asks before an update turns a history off, or lowers one of its limits. */
export async function confirmHistoryLoss(
  owner: string,
  flags: ErasureFlags,
  find: FindContents,
): Promise<void> {
  const { history, historyBytes } = flags
  const contents = shouldAsk(flags) && (history ?? historyBytes) !== undefined ? await find() : undefined
  const historyText = contents && historyTextOf(contents)
  if (contents?.history === undefined || historyText === undefined) return
  if (history === 'none')
    return confirm(`Turn off the history of ${owner}, and permanently remove ${historyText}?`)
  const isShorter =
    history !== undefined && Number(parseDuration(history)) < Number(parseDuration(contents.history))
  const newMaxBytes = historyBytes === 'none' ? defaultHistoryBytes : historyBytes
  const isSmaller =
    newMaxBytes !== undefined &&
    newMaxBytes < (contents.historyUsedBytes ?? contents.historyBytes ?? defaultHistoryBytes)
  const limits = [isShorter && history, isSmaller && bytesText(newMaxBytes)].filter(Boolean)
  if (limits.length > 0)
    await confirm(
      `Limit ${owner} to the last ${limits.join(' and ')} of ${historyText}, and permanently remove the rest?`,
    )
}

/**
 * The question goes to standard error. If that is redirected, the command would wait without a visible reason.
 * `--history none` asks even then, because users of released versions rely on its question.
 */
function shouldAsk({ yes, history }: ErasureFlags): boolean {
  return yes !== true && process.stdin.isTTY && (process.stderr.isTTY || history === 'none')
}

function historyTextOf({ history, historyUsedBytes }: Contents): string | undefined {
  if (history === undefined || historyUsedBytes === 0) return undefined
  return historyUsedBytes === undefined ? 'its history' : `its history (${bytesText(historyUsedBytes)})`
}

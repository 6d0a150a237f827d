// The Watch page, which shows the changes of keys as they happen.

import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import type { RemoteStore } from '../../sdk/store.ts'
import { watchCommands } from '../command-lines.ts'
import { Commands } from '../commands.tsx'
import { DiffView } from '../diff-view.tsx'
import { errorMessage, formatClockTime, formatCount, formatNumber } from '../format.ts'
import { keyLabel, plainTokenName } from '../key-label.ts'
import { PageHeader } from '../page-header.tsx'
import { type KeyTreeRoot, useRoots } from '../roots.ts'
import { baseUrl, hrefOf, navigateTo } from '../route.ts'
import { useSession } from '../session.ts'
import { StoreSelect } from '../store-select.tsx'
import { ChangeLog, type LoggedChange } from './change-log.ts'

/**
 * When a watch starts, the page loads the current values, so that it can show a diff for the first change of
 * each key. It skips that if the values have more bytes than this.
 */
const maxPreloadBytes = 4 * 1024 * 1024

/**
 * The page renders new changes at most once per this many milliseconds. Users cannot read faster, and each
 * render costs CPU time.
 */
const renderIntervalMs = 250

export function WatchPage({ urlParts: [storeName, prefix] }: { readonly urlParts: readonly string[] }) {
  const { value: roots, failure } = useRoots()
  if (roots === undefined)
    return <p class={failure === undefined ? 'quiet' : 'failure'}>{failure ?? 'Loading stores…'}</p>
  const rootsOfStore = roots.filter(({ store }) => store === storeName)
  const root =
    rootsOfStore.find((candidateRoot) => prefix?.startsWith(candidateRoot.prefix)) ??
    rootsOfStore[0] ??
    roots[0]
  if (root === undefined) return <p class="quiet">This token has access to no store.</p>
  const watchedPrefix = prefix?.startsWith(root.prefix) === true ? prefix : root.prefix
  return <WatchView key={`${root.store}/${watchedPrefix}`} roots={roots} root={root} prefix={watchedPrefix} />
}

function WatchView({
  roots,
  root,
  prefix,
}: {
  readonly roots: readonly KeyTreeRoot[]
  readonly root: KeyTreeRoot
  readonly prefix: string
}) {
  const { client } = useSession()
  const { store } = root
  const changeLog = useRef(new ChangeLog())
  const [shownChanges, setShownChanges] = useState<readonly LoggedChange[]>([])
  const [changeCount, setChangeCount] = useState(0)
  const [changeCountAtPause, setChangeCountAtPause] = useState<number>()
  const [failure, setFailure] = useState<string>()
  const [prefixText, setPrefixText] = useState(prefix)
  const isPaused = useRef(false)
  const [isTooLargeToPreload, setIsTooLargeToPreload] = useState(false)

  useEffect(() => {
    const aborter = new AbortController()
    const { signal } = aborter
    let timer: ReturnType<typeof setTimeout> | undefined
    const showNewChanges = (): void => {
      timer = undefined
      setChangeCount(changeLog.current.totalChangeCount)
      if (!isPaused.current) setShownChanges(changeLog.current.changes)
    }
    const run = async (): Promise<void> => {
      try {
        const preloadsValues = await isSmallEnoughToPreload(client.store(store), prefix, signal)
        setIsTooLargeToPreload(!preloadsValues)
        for await (const event of client.store(store).watch({ prefix, snapshot: preloadsValues, signal })) {
          changeLog.current.record(event)
          timer ??= setTimeout(showNewChanges, renderIntervalMs)
        }
      } catch (error) {
        if (!signal.aborted) setFailure(errorMessage(error))
      }
    }
    void run()
    return () => {
      aborter.abort()
      clearTimeout(timer)
    }
  }, [client, store, prefix])

  const togglePause = (): void => {
    isPaused.current = !isPaused.current
    setChangeCountAtPause(isPaused.current ? changeLog.current.totalChangeCount : undefined)
    setShownChanges(changeLog.current.changes)
  }
  const changesWhilePaused = changeCountAtPause === undefined ? 0 : changeCount - changeCountAtPause
  return (
    <>
      <PageHeader title="Watch" description="Changes as they happen, the newest first." />
      <section class="card">
        <form
          class="bar"
          onSubmit={(event) => {
            event.preventDefault()
            navigateTo('watch', store, prefixText)
          }}
        >
          <StoreSelect page="watch" roots={roots} chosenRoot={root} />
          <label>
            Key prefix
            <input
              value={prefixText}
              spellcheck={false}
              autocomplete="off"
              placeholder="all"
              onInput={({ currentTarget }) => setPrefixText(currentTarget.value)}
              onBlur={() => prefixText !== prefix && navigateTo('watch', store, prefixText)}
            />
          </label>
          <button type="button" aria-pressed={changeCountAtPause !== undefined} onClick={togglePause}>
            {changeCountAtPause === undefined ? 'Pause' : 'Resume'}
          </button>
          <button
            type="button"
            onClick={() => {
              changeLog.current.clear()
              setShownChanges([])
            }}
          >
            Clear
          </button>
          <span class="quiet pager" role="status">
            {changeCountAtPause !== undefined
              ? `Paused, ${formatCount(changesWhilePaused, 'change')} waiting`
              : failure === undefined
                ? `Watching, ${formatCount(changeCount, 'change')} so far`
                : ''}
          </span>
        </form>
        {failure !== undefined && (
          <p class="failure" role="alert">
            {failure}
          </p>
        )}
        {shownChanges.length === 0 && failure === undefined ? (
          <p class="empty">
            No changes yet. They appear here as they happen.
            {isTooLargeToPreload &&
              ' There are too many keys to preload, so the first change of each key shows no diff. Use a longer prefix to see diffs.'}
          </p>
        ) : (
          <ol class="changes" aria-label="Changes, the newest first">
            {shownChanges.map((change) => (
              <ChangeLine key={change.sequenceNumber} change={change} store={store} />
            ))}
          </ol>
        )}
      </section>
      <Commands lines={watchCommands({ baseUrl, store }, prefix)} />
    </>
  )
}

/**
 * Whether the keys with this prefix fit into one page of a listing, and their values into `maxPreloadBytes`.
 */
async function isSmallEnoughToPreload(
  store: RemoteStore,
  prefix: string,
  signal: AbortSignal,
): Promise<boolean> {
  for await (const { keys, cursor } of store.pages({ prefix, signal })) {
    return cursor === undefined && keys.reduce((sum, { size }) => sum + size, 0) <= maxPreloadBytes
  }
  return true
}

const labelByChangeType: Readonly<Record<LoggedChange['type'], string>> = {
  set: 'set',
  delete: 'deleted',
  expire: 'expired',
  gap: 'gap',
}

/**
 * Renders one change. The result is memoized, because a change is immutable and need not be rendered again
 * for each later change.
 */
function ChangeLine({ change, store }: { readonly change: LoggedChange; readonly store: string }) {
  return useMemo(() => lineOf(change, store), [change, store])
}

function lineOf({ type, key, time, by, revision, before, after, valueSummary }: LoggedChange, store: string) {
  if (type === 'gap') {
    return <li class="gap">Some earlier changes are no longer in the history and are not shown.</li>
  }
  return (
    <li class={type}>
      <time>{formatClockTime(time)}</time>
      <span class="kind">
        {before === undefined && type === 'set'
          ? 'set'
          : type === 'set'
            ? 'changed'
            : labelByChangeType[type]}
      </span>
      <a href={hrefOf('keys', store, key)}>{keyLabel(key)}</a>
      <small>
        {by !== undefined && (
          <>
            by <b title={by}>{plainTokenName(by)}</b>,{' '}
          </>
        )}
        revision {formatNumber(revision)}
      </small>{' '}
      {valueSummary !== undefined && <span class="quiet">{valueSummary}</span>}
      {after !== undefined && <DiffView before={before ?? after} after={after} />}
    </li>
  )
}

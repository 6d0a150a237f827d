// The dialog that a revert and a partial restore share. It shows the input fields, then the plan of a dry
// run, and then the progress and result of the writes.

import type { ComponentChildren } from 'preact'
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import {
  earlierChangesDescription,
  inStepsDescription,
  type KeyAction,
  skipCauseOf,
  skipCauses,
  skipDescriptions,
} from '../../../protocol/undo.ts'
import type { UndoCounts, UndoOptions } from '../../../sdk/model/undo-types.ts'
import { writtenKeyCountOf, zeroUndoCounts } from '../../../sdk/undo/counts.ts'
import { Dialog } from '../../dialog.tsx'
import { Failure } from '../../failure.tsx'
import { errorMessage, formatCount } from '../../format.ts'
import { keyLabel } from '../../key-label.ts'
import { useSession } from '../../session.ts'

type Props<Result> = {
  readonly title: string
  readonly submitLabel: string
  /** Performs the dry run. */
  readonly makePlan: (options: UndoOptions) => Promise<Result>
  readonly execute: (options: UndoOptions, plan: Result) => Promise<unknown>
  readonly describeNextStep?: (plan: Result) => string
  readonly close: () => void
  /** The input fields. Editing any of them discards the plan. */
  readonly children: ComponentChildren
}

type UndoReport = {
  readonly isDryRun: boolean
  readonly counts: UndoCounts
  readonly exampleKeyActions: readonly KeyAction[]
  readonly hasSteps: boolean
}

/** The report lists at most this many keys for each action, and for each reason to skip a key. */
const maxExamples = 100

/** The report always shows the keys with these causes, because the user must check them. */
const alarmingCauses: readonly string[] = ['changed', 'tied', 'outside', 'split']

export function UndoDialog<Result extends UndoCounts>({
  title,
  submitLabel,
  makePlan,
  execute,
  describeNextStep,
  close,
  children,
}: Props<Result>) {
  const { clusterPoller } = useSession()
  const dialog = useRef<HTMLDialogElement>(null)
  const aborter = useRef<AbortController>(undefined)
  const [includeExpired, setIncludeExpired] = useState(false)
  const [plan, setPlan] = useState<Result>()
  const [report, setReport] = useState<UndoReport>()
  const [state, setState] = useState<'idle' | 'busy' | 'done'>('idle')
  const [failure, setFailure] = useState<string>()
  useEffect(() => () => aborter.current?.abort(), [])
  const closeButton = useRef<HTMLButtonElement>(null)
  // A run disables the control that had the focus. Afterwards Cancel or Close gets the focus, and not the submit
  // button, because a second Enter would then execute a plan that the user has not read.
  useLayoutEffect(() => (state === 'busy' ? () => closeButton.current?.focus() : undefined), [state])
  const submit = async (): Promise<void> => {
    const isDryRun = plan === undefined
    const onProgress = createProgressHandler(isDryRun, setReport)
    onProgress([], zeroUndoCounts)
    setState('busy')
    setFailure(undefined)
    aborter.current = new AbortController()
    const { signal } = aborter.current
    try {
      const options = { dryRun: isDryRun, includeExpired, signal, onProgress }
      if (isDryRun) setPlan(await makePlan(options))
      else await execute(options, plan)
      setState(isDryRun ? 'idle' : 'done')
    } catch (error) {
      const cause = signal.aborted ? 'Stopped.' : errorMessage(error, { isSafeToRepeat: true })
      setFailure(
        isDryRun
          ? cause
          : `${cause} More keys may have been written than are listed. It is safe to try again.`,
      )
      if (isDryRun) setReport(undefined)
      setState('idle')
    }
    if (!isDryRun) clusterPoller.refresh()
  }
  const plannedWriteCount = plan && writtenKeyCountOf(plan)
  return (
    <Dialog dialogRef={dialog} title={title} isBusy={state === 'busy'} onSubmit={submit} close={close}>
      <fieldset
        class="undo-fields"
        disabled={state !== 'idle'}
        onInput={() => {
          setPlan(undefined)
          setReport(undefined)
        }}
      >
        {children}
        <Checkbox
          label="Also bring back expired values"
          value={includeExpired}
          setValue={setIncludeExpired}
        />
      </fieldset>
      {report !== undefined && <ReportView report={report} isBusy={state === 'busy'} />}
      {state === 'busy' && report?.isDryRun === false && (
        <progress
          class="undo-progress"
          max={plannedWriteCount ?? 1}
          value={writtenKeyCountOf(report.counts)}
        />
      )}
      {plan !== undefined && report?.isDryRun === false && <p class="quiet">{describeNextStep?.(plan)}</p>}
      <Failure reason={failure} />
      <p class="buttons">
        <button
          type="button"
          ref={closeButton}
          onClick={() => (state === 'busy' ? aborter.current?.abort() : dialog.current?.close())}
        >
          {{ idle: 'Cancel', busy: 'Stop', done: 'Close' }[state]}
        </button>
        {state !== 'done' && (
          <button type="submit" class="main" disabled={state === 'busy' || plannedWriteCount === 0}>
            {plannedWriteCount === undefined
              ? 'Show plan'
              : `${submitLabel} ${formatCount(plannedWriteCount, 'key')}`}
          </button>
        )}
      </p>
    </Dialog>
  )
}

export function Checkbox({
  label,
  value,
  setValue,
}: {
  readonly label: string
  readonly value: boolean
  readonly setValue: (value: boolean) => void
}) {
  return (
    <label class="check">
      <input
        type="checkbox"
        checked={value}
        onInput={({ currentTarget }) => setValue(currentTarget.checked)}
      />
      {label}
    </label>
  )
}

function kindOf(keyAction: KeyAction): string {
  return skipCauseOf(keyAction) ?? keyAction.action
}

function createProgressHandler(
  isDryRun: boolean,
  show: (report: UndoReport) => void,
): (keys: readonly KeyAction[], counts: UndoCounts) => void {
  const exampleKeyActions: KeyAction[] = []
  const exampleCountByKind = new Map<string, number>()
  let hasSteps = false
  return (keys, counts) => {
    hasSteps ||= keys.some(({ inSteps }) => inSteps)
    for (const keyAction of keys) {
      const kind = kindOf(keyAction)
      const count = exampleCountByKind.get(kind) ?? 0
      exampleCountByKind.set(kind, count + 1)
      if (count < maxExamples) exampleKeyActions.push(keyAction)
    }
    show({ isDryRun, counts, exampleKeyActions, hasSteps })
  }
}

function ReportView({
  report: { isDryRun, counts, exampleKeyActions, hasSteps },
  isBusy,
}: {
  readonly report: UndoReport
  readonly isBusy: boolean
}) {
  const groups = [
    { kind: 'create', count: counts.created, label: 'created' },
    { kind: 'overwrite', count: counts.overwritten, label: 'overwritten' },
    { kind: 'delete', count: counts.deleted, label: 'deleted' },
    ...skipCauses.map((kind) => ({
      kind,
      count: counts.skipped[kind] ?? 0,
      label: `skipped: ${skipDescriptions[kind]}`,
    })),
  ].filter(({ count }) => count > 0)
  return (
    <div class="report" role="status" aria-busy={isBusy}>
      <h3>{isBusy ? (isDryRun ? 'Planning…' : 'Writing…') : isDryRun ? 'Plan' : 'Result'}</h3>
      {!isBusy && writtenKeyCountOf(counts) === 0 && (
        <p>{isDryRun ? 'Nothing to change.' : 'No key was reported as written.'}</p>
      )}
      {isDryRun && hasSteps && <p>{inStepsDescription}</p>}
      {groups.map(({ kind, count, label }) => (
        <details key={kind} open={count <= 5 || alarmingCauses.includes(kind)}>
          <summary class={alarmingCauses.includes(kind) ? 'failure' : ''}>
            {formatCount(count, 'key')} {isDryRun && 'will be '}
            {label}
          </summary>
          {/* A long list scrolls, so it must be focusable by keyboard. */}
          <ul tabIndex={count > 5 ? 0 : undefined}>
            {exampleKeyActions
              .filter((keyAction) => kindOf(keyAction) === kind)
              .map(({ key, by, tiedTo, keepsEarlierChanges }) => (
                <li key={key}>
                  {keyLabel(key)} {by !== undefined && <small>last changed by {by}</small>}
                  {tiedTo !== undefined && <small>held back by {keyLabel(tiedTo)}</small>}
                  {keepsEarlierChanges && <small>; {earlierChangesDescription}</small>}
                </li>
              ))}
            {count > maxExamples && (
              <li class="quiet">and {formatCount(count - maxExamples, 'other key')}</li>
            )}
          </ul>
        </details>
      ))}
      {counts.unchanged > 0 && <p class="quiet">{formatCount(counts.unchanged, 'key')} already the same</p>}
    </div>
  )
}

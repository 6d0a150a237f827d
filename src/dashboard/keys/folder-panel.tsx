// The panel for a whole store or prefix. It shows the keys, the history, and the actions that apply to all
// these keys.

import { useState } from 'preact/hooks'
import type { KeyCount } from '../../protocol/levels.ts'
import { TrivetError } from '../../sdk/index.ts'
import { ChoiceButtons } from '../choice.tsx'
import { folderCommands } from '../command-lines.ts'
import { Commands } from '../commands.tsx'
import { Confirmation } from '../confirmation.tsx'
import { Failure } from '../failure.tsx'
import { formatBytes, formatCount } from '../format.ts'
import { boundedKeyLabel, keyLabel } from '../key-label.ts'
import { PageHeader } from '../page-header.tsx'
import { type Query, useQuery } from '../query.ts'
import { baseUrl, hrefOf } from '../route.ts'
import { useSession } from '../session.ts'
import { NoHistory } from './history/change-facts.tsx'
import { PrefixHistory } from './history/prefix-history.tsx'
import { RestoreDialog } from './history/restore-dialog.tsx'
import { Checkbox } from './history/undo-dialog.tsx'
import { KeyTable } from './key-table.tsx'
import type { KeySelection } from './key-tree.ts'

/**
 * In a store with more keys than this, a prefix is counted only on request, because the node must read every
 * key with that prefix.
 */
const maxKeysForAutomaticCount = 250_000

const viewLabels = { keys: 'Keys and values', history: 'History' }

export function FolderPanel({ root, prefix }: KeySelection) {
  const [view, setView] = useState<keyof typeof viewLabels>('keys')
  const [isDeleting, setIsDeleting] = useState(false)
  const { store, storeKeyCount: keys, storeBytes: bytes, mayWrite } = root
  const [isRestoring, setIsRestoring] = useState(false)
  const [shouldCount, setShouldCount] = useState((keys ?? 0) <= maxKeysForAutomaticCount)
  const isWholeStore = prefix === ''
  return (
    <section>
      <PageHeader
        title={isWholeStore ? store : boundedKeyLabel(prefix)}
        description={
          isWholeStore && keys !== undefined ? (
            `${formatCount(keys, 'key')} in this store${bytes === undefined ? '' : `, ${formatBytes(bytes)} with their values`}.`
          ) : shouldCount ? (
            <PrefixSummary root={root} prefix={prefix} />
          ) : (
            <button type="button" onClick={() => setShouldCount(true)}>
              Count keys
            </button>
          )
        }
      >
        <a class="button" href={hrefOf('watch', store, prefix)}>
          Watch
        </a>
        {mayWrite && (
          <button type="button" onClick={() => setIsRestoring(true)}>
            Restore from backup…
          </button>
        )}
        {mayWrite && !isWholeStore && (
          <button type="button" class="dangerous" onClick={() => setIsDeleting(true)}>
            Delete all
          </button>
        )}
      </PageHeader>
      <div class="tabs">
        <ChoiceButtons label="Show" optionLabels={viewLabels} selected={view} onSelect={setView} />
      </div>
      {view === 'keys' ? (
        <KeyTable store={store} prefix={prefix} />
      ) : root.historyFrom === undefined ? (
        <NoHistory store={store} />
      ) : (
        <PrefixHistory root={root} prefix={prefix} />
      )}
      <Commands
        lines={folderCommands(
          { baseUrl, store, mayWrite, hasHistory: root.historyFrom !== undefined },
          prefix,
        )}
      />
      {isRestoring && <RestoreDialog store={store} prefix={prefix} close={() => setIsRestoring(false)} />}
      {isDeleting && <DeleteDialog root={root} prefix={prefix} close={() => setIsDeleting(false)} />}
    </section>
  )
}

function useKeyCount({ root: { store }, prefix }: KeySelection): Query<KeyCount> {
  const { client } = useSession()
  return useQuery((signal) => client.store(store).count({ prefix, signal }), [store, prefix], {
    trigger: 'writes',
    countKeysRead: ({ count }) => count,
  })
}

function PrefixSummary(selected: KeySelection) {
  const { value: keyCount, failure } = useKeyCount(selected)
  if (failure !== undefined) return <span class="failure">{failure}</span>
  if (keyCount === undefined) return 'Counting…'
  return `${formatCount(keyCount.count, 'key')} with this prefix in ${selected.root.store}, ${formatBytes(keyCount.bytes)} with their values.`
}

function DeleteDialog({ root, prefix, close }: KeySelection & { readonly close: () => void }) {
  const { client } = useSession()
  const store = client.store(root.store)
  const {
    value: plan,
    failure,
    isLoading,
  } = useQuery((signal) => store.deleteRange({ prefix }, { dryRun: true, signal }), [root.store, prefix], {
    trigger: 'writes',
    countKeysRead: ({ deleted }) => deleted,
  })
  const [refusalCause, setRefusalCause] = useState<'history' | 'upgrade'>()
  const [isWithoutUndo, setIsWithoutUndo] = useState(false)
  const label = keyLabel(prefix)
  const keyCountText = plan && formatCount(plan.deleted, 'key')
  // A cluster that does not spare locks yet refuses `keepHistory`, so the field also protects the locks.
  const isGuarded = (root.historyFrom !== undefined || plan?.sparedLocks !== undefined) && !isWithoutUndo
  const deleteKeys = () =>
    store.deleteRange({ prefix }, { keepHistory: isGuarded }).catch((error: unknown) => {
      if (!(error instanceof TrivetError) || error.field !== 'keepHistory') throw error
      const isUpgrading = error.code === 'invalid-request'
      setRefusalCause(isUpgrading ? 'upgrade' : 'history')
      if (!isUpgrading) throw error
      throw new Error(
        "Until the cluster's upgrade has finished, this delete also removes locks, and may be too large to undo.",
      )
    })
  return (
    <Confirmation
      title="Delete keys by prefix"
      // The user normally confirms by typing the prefix. If the prefix has invisible characters, which cannot
      // be typed, the user types "delete" instead.
      textToConfirm={label === prefix ? prefix : 'delete'}
      submitLabel={keyCountText === undefined ? 'Delete' : `Delete ${keyCountText}`}
      canSubmit={keyCountText !== undefined}
      close={close}
      onSubmit={deleteKeys}
      belowFailure={
        refusalCause !== undefined && (
          <Checkbox
            label="Delete without undo, even if that erases the store's history"
            value={isWithoutUndo}
            setValue={setIsWithoutUndo}
          />
        )
      }
    >
      <p role="status">
        {isLoading && 'Counting…'}
        {keyCountText !== undefined && (
          <>
            This deletes <b>{keyCountText}</b> with the prefix <b>{label}</b> from <b>{root.store}</b>, and
            any that are added before you confirm.{' '}
            {plan?.sparedLocks !== undefined && refusalCause !== 'upgrade' && 'The keys of held locks stay. '}
            {root.historyFrom === undefined || isWithoutUndo
              ? 'Only a backup can restore them.'
              : "A revert restores them while they are in the store's history, which is limited in time and size."}
          </>
        )}
      </p>
      <Failure reason={failure} />
    </Confirmation>
  )
}

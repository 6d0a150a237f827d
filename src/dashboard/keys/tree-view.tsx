// Renders the key tree. It works with the pointer and with the standard keyboard shortcuts for trees.

import { useEffect, useState } from 'preact/hooks'
import { formatBytes, formatNumber } from '../format.ts'
import { isSameRoot } from '../roots.ts'
import { VirtualList } from '../virtual-list.tsx'
import type { KeySelection, KeyTree, TreeRow } from './key-tree.ts'
import { OneLineKey } from './one-line-key.tsx'
import { RemainingTtl } from './remaining-ttl.tsx'

function isSelected(row: TreeRow, selected: KeySelection | undefined): boolean {
  if (row.type === 'key') return selected?.key === row.listedKey.key && selected.root.store === row.root.store
  return (
    row.type === 'folder' &&
    selected?.key === undefined &&
    selected?.prefix === row.folder.prefix &&
    isSameRoot(selected.root, row.root)
  )
}

export function TreeView({
  tree,
  selected,
  onSelect,
}: {
  readonly tree: KeyTree
  readonly selected: KeySelection | undefined
  readonly onSelect: (selected: KeySelection) => void
}) {
  const { rows } = tree
  const [focusedRowId, setFocusedRowId] = useState<string>()
  const focusedIndex = rows.findIndex(({ id }) => id === focusedRowId)
  const selectedRowId = rows.find((row) => isSelected(row, selected))?.id
  // Moves the focus to the selected row, which also scrolls the row into view. That is needed when a link
  // selects a key far down in the tree.
  useEffect(() => {
    if (selectedRowId !== undefined) setFocusedRowId(selectedRowId)
  }, [selectedRowId])

  const activateRow = (row: TreeRow): void => {
    setFocusedRowId(row.id)
    if (row.type === 'key') onSelect({ root: row.root, prefix: row.root.prefix, key: row.listedKey.key })
    if (row.type !== 'folder') return
    // A click on an open folder closes it only if the folder is already selected. Otherwise the click only
    // selects the folder, to show its table of keys.
    tree.setFolderOpen(row.root, row.folder.prefix, !row.isOpen || !isSelected(row, selected))
    onSelect({ root: row.root, prefix: row.folder.prefix })
  }
  const onKeyDown = (event: KeyboardEvent): void => {
    const row = rows[focusedIndex]
    const targetIndexByKey: Readonly<Record<string, number>> = {
      ArrowDown: focusedIndex + 1,
      ArrowUp: Math.max(0, focusedIndex - 1),
      PageDown: focusedIndex + 20,
      PageUp: Math.max(0, focusedIndex - 20),
      Home: 0,
      End: rows.length - 1,
    }
    const targetIndex = targetIndexByKey[event.key]
    if (targetIndex !== undefined) setFocusedRowId(rows[Math.min(targetIndex, rows.length - 1)]?.id)
    else if (event.key === 'Enter' && row !== undefined) activateRow(row)
    else if (event.key === 'ArrowRight' && row?.type === 'folder') {
      if (row.isOpen) setFocusedRowId(rows[focusedIndex + 1]?.id)
      else tree.setFolderOpen(row.root, row.folder.prefix, true)
    } else if (event.key === 'ArrowLeft' && row !== undefined) {
      if (row.type === 'folder' && row.isOpen) tree.setFolderOpen(row.root, row.folder.prefix, false)
      else
        setFocusedRowId(
          rows.findLast((candidateRow, index) => index < focusedIndex && candidateRow.depth < row.depth)
            ?.id ?? row.id,
        )
    } else return
    event.preventDefault()
  }

  return (
    <VirtualList
      role="tree"
      label="Keys"
      rowCount={rows.length}
      focusedIndex={focusedIndex}
      focusedId={focusedRowId}
      activeElementId={focusedIndex === -1 ? undefined : `row-${focusedIndex}`}
      onKeyDown={onKeyDown}
      renderRow={(index) => {
        const row = rows[index]
        if (row === undefined) return null
        return (
          // biome-ignore lint/a11y/useKeyWithClickEvents: the enclosing tree handles the keyboard
          <div
            key={row.id}
            id={`row-${index}`}
            role="treeitem"
            tabIndex={-1}
            aria-level={row.depth + 1}
            aria-selected={isSelected(row, selected)}
            {...(row.type === 'folder' ? { 'aria-expanded': row.isOpen } : {})}
            class={`line ${row.type} ${row.id === focusedRowId ? 'focused' : ''}`}
            // Keys are indented one step more, so that their names align with the folder names, which follow
            // a triangle.
            style={{ paddingLeft: `${8 + (row.depth + (row.type === 'folder' ? 0 : 1)) * 16}px` }}
            onClick={() => activateRow(row)}
          >
            <RowContent row={row} tree={tree} />
          </div>
        )
      }}
    />
  )
}

function RowContent({ row, tree }: { readonly row: TreeRow; readonly tree: KeyTree }) {
  switch (row.type) {
    case 'folder': {
      const { name } = row.folder
      return (
        <>
          <span
            class="turn"
            aria-hidden="true"
            onClick={(event) => {
              event.stopPropagation()
              tree.setFolderOpen(row.root, row.folder.prefix, !row.isOpen)
            }}
          />
          {row.depth === 0 ? <span class="name">{name}</span> : <OneLineKey name={name} />}
          {row.keyCount !== undefined && <small>{formatNumber(row.keyCount)}</small>}
        </>
      )
    }
    case 'key':
      return (
        <>
          <OneLineKey name={row.name || row.listedKey.key} wholeKey={row.listedKey.key} />
          {row.listedKey.expires !== undefined && <RemainingTtl expires={new Date(row.listedKey.expires)} />}
          {row.listedKey.leased === true && <small>leased</small>}
          <small>{formatBytes(row.listedKey.size)}</small>
        </>
      )
    case 'more':
      return <LoadMoreRow row={row} tree={tree} />
    case 'note':
      return <span class="quiet">{row.text}</span>
  }
}

/** The placeholder row that loads the next page of a folder when it becomes visible. */
function LoadMoreRow({
  row,
  tree,
}: {
  readonly row: TreeRow & { readonly type: 'more' }
  readonly tree: KeyTree
}) {
  useEffect(() => tree.loadNextPage(row.root, row.prefix))
  return <span class="quiet">Loading…</span>
}

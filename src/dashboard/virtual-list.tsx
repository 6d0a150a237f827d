// A virtualized list. It renders only its visible rows, so that a hundred thousand rows cost as little as
// thirty.

import type { ComponentChildren } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'

const rowHeight = 28
/**
 * This many extra rows are rendered above and below the visible ones, so that fast scrolling shows no gaps.
 */
const overscanRows = 12

export function VirtualList({
  rowCount,
  renderRow,
  focusedIndex,
  focusedId,
  ...attributes
}: {
  readonly rowCount: number
  readonly renderRow: (index: number) => ComponentChildren
  /** The index of the row with the keyboard focus. The list keeps that row visible. */
  readonly focusedIndex: number
  /**
   * The id of the focused row. The list scrolls only when this id changes, and not when rows above it are
   * added or removed.
   */
  readonly focusedId: string | undefined
  readonly role: 'tree' | 'listbox'
  readonly label: string
  readonly onKeyDown: (event: KeyboardEvent) => void
  readonly activeElementId: string | undefined
}) {
  const container = useRef<HTMLDivElement>(null)
  const [visibleRange, setVisibleRange] = useState({ from: 0, to: 60 })
  const updateVisibleRange = (): void => {
    const element = container.current
    if (element === null) return
    const startIndex = Math.max(0, Math.floor(element.scrollTop / rowHeight) - overscanRows)
    setVisibleRange({
      from: startIndex,
      to: Math.ceil((element.scrollTop + element.clientHeight) / rowHeight) + overscanRows,
    })
  }
  useEffect(() => {
    const element = container.current
    if (element === null) return undefined
    const resizeObserver = new ResizeObserver(updateVisibleRange)
    resizeObserver.observe(element)
    return () => resizeObserver.disconnect()
  }, [])
  useEffect(() => {
    const element = container.current
    if (element === null || focusedIndex < 0) return
    const focusedRowTop = focusedIndex * rowHeight
    if (focusedRowTop < element.scrollTop) element.scrollTop = focusedRowTop
    else if (focusedRowTop + rowHeight > element.scrollTop + element.clientHeight) {
      element.scrollTop = focusedRowTop + rowHeight - element.clientHeight
    }
  }, [focusedId])
  const startIndex = Math.min(visibleRange.from, rowCount)
  const endIndex = Math.min(visibleRange.to, rowCount)
  const { role, label, onKeyDown, activeElementId } = attributes
  return (
    // biome-ignore lint/a11y/noStaticElementInteractions: the element has the role tree or listbox
    // biome-ignore lint/a11y/useAriaPropsSupportedByRole: both roles support a label
    <div
      class="rows"
      ref={container}
      role={role}
      aria-label={label}
      aria-activedescendant={activeElementId}
      tabIndex={0}
      onScroll={updateVisibleRange}
      onKeyDown={onKeyDown}
    >
      <div role="presentation" style={{ height: `${rowCount * rowHeight}px` }}>
        <div role="presentation" style={{ transform: `translateY(${startIndex * rowHeight}px)` }}>
          {Array.from({ length: endIndex - startIndex }, (_, index) => renderRow(startIndex + index))}
        </div>
      </div>
    </div>
  )
}

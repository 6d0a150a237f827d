// Makes a double click count as one click. The first click may put another control under the pointer, or change
// what a button does, and the second would then act on something that the user has not seen.

/** The controls that people click quickly on purpose: Previous and Next, and the editor's search. */
const repeatableControls = '.pager, .code'

/** A tap this soon after a click is a double tap. Not every browser counts taps in `detail`. */
const doubleTapMs = 300

export function ignoreRepeatedClicks(): void {
  let lastClickAt = Number.NEGATIVE_INFINITY
  let isDoubleTap = false
  const onPointerDown = ({ pointerType, timeStamp }: PointerEvent): void => {
    isDoubleTap = pointerType === 'touch' && timeStamp - lastClickAt < doubleTapMs
  }
  const onClick = (event: MouseEvent): void => {
    // The keyboard and screen readers click without a count.
    if (event.detail === 0) return
    lastClickAt = event.timeStamp
    if (event.detail === 1 && !isDoubleTap) return
    if (event.target instanceof Element && event.target.closest(repeatableControls) !== null) return
    event.preventDefault()
    event.stopPropagation()
  }
  addEventListener('pointerdown', onPointerDown, { capture: true })
  addEventListener('click', onClick, { capture: true })
}

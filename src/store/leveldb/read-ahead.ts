// Lets the disk and the processor work at the same time.

/** Reads the next item while the caller works on the present one. */
export async function* readAhead<T>(source: AsyncGenerator<T, void>): AsyncGenerator<T, void> {
  try {
    let next = source.next()
    for (;;) {
      const read = await next
      if (read.done === true) return
      next = source.next()
      // If the caller ends the loop early, nobody looks at the error of this read.
      next.catch(() => {})
      yield read.value
    }
  } finally {
    await source.return()
  }
}

// Presents an async iterable as an observable, by the protocol that RxJS and similar libraries share.

type Observer<Value> = {
  next?(value: Value): void
  error?(error: unknown): void
  complete?(): void
}

/** Returns the methods by which a library finds the observable. After an unsubscribe, the next value ends the loop. */
export function observableOf<Value>(values: AsyncIterable<Value>): object {
  const subscribe = (observer: Observer<Value>) => {
    let isSubscribed = true
    const forward = async () => {
      for await (const value of values) {
        if (isSubscribed) observer.next?.(value)
        if (!isSubscribed) break
      }
    }
    forward().then(
      () => isSubscribed && observer.complete?.(),
      (error: unknown) => isSubscribed && observer.error?.(error),
    )
    return {
      unsubscribe() {
        isSubscribed = false
      },
    }
  }
  const observable = () => ({ subscribe })
  // A library uses the symbol only if a polyfill had defined it before the library was loaded.
  return { '@@observable': observable, [Object(Symbol).observable ?? '@@observable']: observable }
}

// The interface of a sequential model: how a system behaves when a single client uses it. The linearizability
// checker compares histories with such a model.

/** A model returns this value for an operation or result that is impossible in the given state. */
export const illegal = Symbol('illegal')

/** One call of a client in a history. */
export type Call<O, R> = {
  readonly operation: O
  /**
   * The result. Undefined when the outcome is unknown: the call may take effect at any time after
   * `invokedAt`, or never.
   */
  readonly result: R | undefined
  /**
   * When the call began. `invokedAt` and `returnedAt` come from the same clock, in any unit. If a call
   * returned before another call was invoked, it must come first in a legal order.
   */
  readonly invokedAt: number
  /** When the call ended. Infinity if `result` is undefined. */
  readonly returnedAt: number
  /** The client, the node and the time of the call, for the report of a violation. */
  readonly originText?: string
}

/** `S` is the type of states, `O` of operations, and `R` of results. All of them are immutable. */
export type Model<S, O, R> = {
  readonly initialState: S
  /**
   * Returns the state after an operation with this result, or `illegal` if the operation cannot have that
   * result in this state. If the operation changes nothing, the same state object is returned.
   *
   * The result is undefined for a call with an unknown outcome. Then only the operation's effect is computed,
   * and an operation without effect may also return `illegal`.
   */
  step(state: S, operation: O, result: R | undefined): S | typeof illegal
  /** Returns a string that identifies the state. Different states must have different strings. */
  stateIdOf(state: S): string
  /**
   * The keys of an operation. Calls that share no key, directly or through other calls, are checked
   * separately.
   */
  keys(operation: O): readonly string[]
  /**
   * Returns the keys that another call may have to write first, for this operation to have this result. The
   * search uses these keys to skip orders: a call that writes none of them can as well come after this
   * operation. If the result is undefined, returns the keys on which the operation's effect depends.
   */
  requiredKeys(state: S, operation: O, result: R | undefined): readonly string[]
  /** Whether the result proves that the call changed nothing, wherever it is placed in the order. */
  isReadOnly(operation: O, result: R): boolean
  /**
   * Whether the operation cannot have this result in this state, nor in any state that can follow. The search
   * then abandons the current order. Returning false is always safe.
   */
  isNeverLegal(state: S, operation: O, result: R): boolean
  /** Returns an equivalent history with fewer distinct operations, which is faster to search. */
  simplify(calls: readonly Call<O, R>[]): readonly Call<O, R>[]
  /**
   * Returns the operation that replaces a call whose result is erased, when a violation is being minimized.
   * The returned operation has the effect that the call had. It may omit details such as a condition, because
   * the search is faster with fewer distinct operations. Returns undefined if the call changed nothing.
   */
  withoutResult(operation: O, result: R): O | undefined
  /** Describes a call as text, for example `set a = "1" → version 3`. */
  describe(operation: O, result: R | undefined): string
  /**
   * Whether `operation` wrote a value that another call's `result` contains. The report of a violation shows
   * such writes.
   */
  wroteValueOf(operation: O, result: R): boolean
}

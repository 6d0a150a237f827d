// The interface of a sequential model: how a system behaves when a single client uses it. The linearizability
// checker compares histories with such a model.

/** A model returns this value for an operation or result that is impossible in the given state. */
export const illegal = Symbol('illegal')

/** One call of a client in a history. */
export type Call<O, R> = {
  readonly operation: O
  /**
   * The result. Undefined when the outcome is unknown: the call may take effect at any time after `invoked`,
   * or never.
   */
  readonly result: R | undefined
  /**
   * When the call began. `invoked` and `returned` come from the same clock, in any unit. If a call returned
   * before another was invoked, it must come first in the order.
   */
  readonly invokedAt: number
  /** When the call ended. Infinity if `result` is undefined. */
  readonly returnedAt: number
  /** The client, the node and the time of the call, for the report of a violation. */
  readonly note?: string
}

/** `S` is the type of states, `O` of operations, and `R` of results. All of them are immutable. */
export type Model<S, O, R> = {
  readonly initial: S
  /**
   * Returns the state after an operation with this result, or `illegal` if the operation cannot have the
   * result in this state. If the result is undefined, only the effect counts, and `illegal` may mean that
   * there is no effect. An unchanged state is returned as the same object.
   */
  step(state: S, operation: O, result: R | undefined): S | typeof illegal
  /** A string that identifies the state: different states have different names. */
  stateIdOf(state: S): string
  /**
   * The keys of an operation. Calls that share no key, directly or through other calls, are checked
   * separately.
   */
  keys(operation: O): readonly string[]
  /**
   * Returns the keys that another call may have to write before this operation, for the history to be legal.
   * The search uses them to skip orders: a call that touches none of these keys can safely come after the
   * operation. If the result is undefined, these are the keys on which the operation's effect depends.
   */
  requiredKeys(state: S, operation: O, result: R | undefined): readonly string[]
  /** Whether the result shows that the operation changed nothing, in every possible order. */
  isReadOnly(operation: O, result: R): boolean
  /**
   * Whether the result is `illegal` in this state and in all later states. Returning false is always safe;
   * returning true prunes the search.
   */
  isNeverLegal(state: S, operation: O, result: R): boolean
  /** Returns an equivalent history with fewer distinct operations, which is faster to search. */
  simplify(calls: readonly Call<O, R>[]): readonly Call<O, R>[]
  /**
   * Weakens a call for minimizing a violation: returns an operation that has the same effect but no known
   * result. Returns undefined if the call changes nothing. The returned operation may be less specific,
   * because the search is faster with fewer distinct operations.
   */
  withoutResult(operation: O, result: R): O | undefined
  /** Describes a call as text, for example `set a = "1" → version 3`. */
  describe(operation: O, result: R | undefined): string
  /**
   * Whether the operation `source` wrote the value that the result `of` contains. The report of a violation
   * shows such writes.
   */
  wroteValueOf(operation: O, result: R): boolean
}

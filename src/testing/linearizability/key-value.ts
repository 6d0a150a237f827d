// The sequential model of the key-value store, for the linearizability checker. Clients read, set, delete,
// increment and touch keys, and the version of each key only grows.

import { type Call, illegal, type Model } from './model.ts'

export type Condition =
  | { readonly type: 'absent' }
  | { readonly type: 'exists' }
  | { readonly type: 'version'; readonly version: number }

/** An operation on one key. */
export type KeyOperation =
  | { readonly type: 'get'; readonly key: string }
  | {
      readonly type: 'set'
      readonly key: string
      readonly value: string
      readonly condition?: Condition
      /**
       * The TTL in milliseconds. The model ignores time: only an `expire` operation removes an expired key.
       */
      readonly ttl?: number
    }
  | { readonly type: 'delete'; readonly key: string; readonly condition?: Condition }
  /** Increments a number. A missing key counts as 0. */
  | { readonly type: 'increment'; readonly key: string; readonly by: number }
  /**
   * Renews the TTL of a key. `withHistory` is true if the store may keep a history. In such a store, a touch
   * that shortens the TTL gives the key a new version.
   */
  | { readonly type: 'touch'; readonly key: string; readonly ttl: number; readonly withHistory?: boolean }
  /**
   * The store itself has removed an expired key. No client makes this call. The test finds the removal in the
   * Raft log, and records it in the history like a call.
   */
  | { readonly type: 'expire'; readonly key: string }

/** One step of a transaction. No two steps of a transaction may have the same key. */
export type TransactionStep = Exclude<KeyOperation, { type: 'expire' }> & {
  readonly condition?: undefined
  readonly withHistory?: undefined
}

/**
 * Met if exactly `count` of the keys exist, and none has a version above `maxVersion`. `keys` is sorted, and has
 * every key that any client may write from its first to its last key.
 */
type RangeCondition = {
  readonly keys: readonly string[]
  readonly count: number
  readonly maxVersion: number
}

/** Executes all steps atomically if the conditions `when` and `range` are met, and no step otherwise. */
export type Transaction = {
  readonly type: 'transaction'
  readonly steps: readonly TransactionStep[]
  readonly when?: { readonly key: string; readonly condition: Condition }
  readonly range?: RangeCondition
}

export type Operation = KeyOperation | Transaction

/** The client operations that change one key. */
export type KeyWrite = Exclude<KeyOperation, { type: 'get' | 'expire' }>

export type Write = KeyWrite | Transaction

/**
 * The result of an operation on one key. Versions are positive and grow with each write of the key, including
 * deletes. Fields that are missing are not checked.
 */
export type KeyResult =
  | { readonly type: 'found'; readonly value: string; readonly version?: number }
  | { readonly type: 'absent' }
  | { readonly type: 'written'; readonly version?: number; readonly created?: boolean }
  | { readonly type: 'deleted'; readonly version?: number; readonly existed?: boolean }
  | { readonly type: 'counted'; readonly value: number; readonly version?: number }
  /** A touch renewed the TTL. If `version` is missing, the key keeps its version. */
  | { readonly type: 'renewed'; readonly version?: number }
  /**
   * The condition of a write was not met. `version` is the key's current version, or 0 if the key is absent.
   */
  | { readonly type: 'refused'; readonly version: number }

export type Result =
  | KeyResult
  /** The results of the steps, in order; undefined for a step that has none. */
  | { readonly type: 'done'; readonly results: readonly (KeyResult | undefined)[] }
  /** The condition of a transaction was not met. */
  | { readonly type: 'declined' }

/** The state of each key. Keys without a state were never written. */
export type State = ReadonlyMap<string, KeyState>

/** The state of one key. */
type KeyState = {
  /** The value, or undefined if the key is absent. */
  readonly value: string | undefined
  /**
   * The last known version of the key. If `isVersionExact` is true, it is the version of the current value.
   * Otherwise it is the version of an earlier write.
   */
  readonly version: number
  /**
   * Whether `version` is the key's current version. False while the key is absent. Also false after a write
   * whose version is unknown, until a later call reveals that version.
   */
  readonly isVersionExact: boolean
}

type NextKeyState = KeyState | typeof illegal

const unwrittenState: KeyState = { value: undefined, version: 0, isVersionExact: false }

/**
 * A placeholder for every written value that no call reads. The search is faster if it need not distinguish
 * such values.
 */
const unreadValue = '\u0000unread'

export const keyValueModel: Model<State, Operation, Result> = {
  initialState: new Map(),

  step(state, operation, result) {
    if (operation.type === 'transaction') return stepTransaction(state, operation, result)
    if (result?.type === 'done' || result?.type === 'declined') return illegal
    return stepOnKey(state, operation, result)
  },

  stateIdOf(state) {
    const keyStateTexts = [...state].map(([key, { value, version, isVersionExact }]) => {
      return `${key}${isVersionExact ? '=' : '>'}${version}${value === undefined ? '' : `:${value}`}`
    })
    return keyStateTexts.length > 1 ? keyStateTexts.toSorted().join(' ') : (keyStateTexts[0] ?? '')
  },

  keys(operation) {
    if (operation.type !== 'transaction') return [operation.key]
    const { steps, when, range } = operation
    const checkedKeys = [...(when === undefined ? [] : [when.key]), ...(range?.keys ?? [])]
    return [...new Set([...steps.map(({ key }) => key), ...checkedKeys])]
  },

  requiredKeys(state, operation, result) {
    const transactionCondition = operation.type === 'transaction' ? operation.when : undefined
    const needsConditionKey =
      transactionCondition !== undefined &&
      mayNeedConditionKeyChanged(
        state.get(transactionCondition.key) ?? unwrittenState,
        transactionCondition.condition,
        result,
      )
    const keys = singleKeyPartsOf(operation, result).flatMap(([part, partResult]) => {
      return mayNeedEarlierWrite(state.get(part.key) ?? unwrittenState, part, partResult) ? [part.key] : []
    })
    const range = operation.type === 'transaction' ? operation.range : undefined
    if (range !== undefined && mayNeedRangeChanged(state, range, result)) keys.push(...range.keys)
    return needsConditionKey ? [...keys, transactionCondition.key] : keys
  },

  isReadOnly(operation, result) {
    if (operation.type === 'transaction') {
      return (
        result.type === 'declined' || operation.steps.every(({ type }) => type === 'get' || type === 'touch')
      )
    }
    if (operation.type === 'touch') return !('version' in result)
    return operation.type === 'get' || result.type === 'refused'
  },

  isNeverLegal(state, operation, result) {
    return singleKeyPartsOf(operation, result).some(
      ([part, partResult]) =>
        partResult !== undefined && isNeverLegal(state.get(part.key) ?? unwrittenState, part, partResult),
    )
  },

  simplify(calls) {
    const readValues = new Set<string>()
    const counterKeys = new Set<string>()
    for (const { operation, result } of calls) {
      for (const [part, partResult] of singleKeyPartsOf(operation, result)) {
        if (partResult?.type === 'found') readValues.add(partResult.value)
        if (part.type === 'increment') counterKeys.add(part.key)
      }
    }
    const simplifiedCalls: Call<Operation, Result>[] = []
    for (const call of calls) {
      const { operation, result } = call
      const changesNothing =
        operation.type === 'get' || (operation.type === 'touch' && !operation.withHistory)
      if (changesNothing && result === undefined) continue
      const isValueNeverRead =
        operation.type === 'set' && !readValues.has(operation.value) && !counterKeys.has(operation.key)
      simplifiedCalls.push(
        isValueNeverRead ? { ...call, operation: { ...operation, value: unreadValue } } : call,
      )
    }
    return simplifiedCalls
  },

  withoutResult(operation, result) {
    switch (operation.type) {
      case 'get':
        return undefined
      case 'touch':
        return 'version' in result ? operation : undefined
      case 'increment':
      case 'expire':
        return operation
      case 'set':
      case 'delete': {
        if (result.type === 'refused') return undefined
        const { condition: _, ...unconditionalOperation } = operation
        return unconditionalOperation
      }
      case 'transaction': {
        const steps = operation.steps.filter(({ type }) => type !== 'get' && type !== 'touch')
        return result.type === 'declined' || steps.length === 0 ? undefined : { type: 'transaction', steps }
      }
      default:
        throw new Error(`unknown operation ${operation satisfies never}`)
    }
  },

  describe(operation, result) {
    return `${describeOperation(operation)} → ${describeResult(result)}`
  },

  wroteValueOf(source, of) {
    const partResult = of.type === 'done' ? of.results : [of]
    return singleKeyPartsOf(source, undefined).some(
      ([part]) =>
        part.type === 'set' && partResult.some((one) => one?.type === 'found' && one.value === part.value),
    )
  },
}

/**
 * Splits an operation into single-key operations, each with its result if that is known. Returns nothing for
 * a transaction whose condition was not met.
 */
export function singleKeyPartsOf(
  operation: Operation,
  result: Result | undefined,
): readonly (readonly [KeyOperation, KeyResult | undefined])[] {
  if (operation.type !== 'transaction') {
    return [[operation, result?.type === 'done' || result?.type === 'declined' ? undefined : result]]
  }
  if (result?.type === 'declined') return []
  const results = result?.type === 'done' ? result.results : []
  return operation.steps.map((step, stepIndex) => [step, results[stepIndex]])
}

function stepTransaction(
  state: State,
  { steps, when, range }: Transaction,
  result: Result | undefined,
): State | typeof illegal {
  if (result?.type === 'declined') {
    if (range !== undefined && mayRangeFail(state, range)) return state
    return when !== undefined && mayConditionFail(state.get(when.key) ?? unwrittenState, when.condition)
      ? state
      : illegal
  }
  if (result !== undefined && result.type !== 'done') return illegal
  if (range !== undefined && !mayRangeBeMet(state, range)) return illegal
  let nextState = state
  if (when !== undefined) {
    const stateIfConditionMet = assumeCondition(state.get(when.key) ?? unwrittenState, when.condition)
    if (stateIfConditionMet === illegal) return illegal
    nextState = withKeyState(state, when.key, stateIfConditionMet)
  }
  for (const [stepIndex, step] of steps.entries()) {
    const stateAfter = stepOnKey(nextState, step, result?.results[stepIndex])
    if (stateAfter === illegal) return illegal
    nextState = stateAfter
  }
  return nextState
}

function existingKeysOf(state: State, { keys }: RangeCondition): readonly KeyState[] {
  return keys.map((key) => state.get(key) ?? unwrittenState).filter(({ value }) => value !== undefined)
}

/** An unknown version is above the key's last known version, by any amount. */
function mayRangeBeMet(state: State, range: RangeCondition): boolean {
  const existingKeys = existingKeysOf(state, range)
  return (
    existingKeys.length === range.count &&
    existingKeys.every(
      ({ version, isVersionExact }) => version + (isVersionExact ? 0 : 1) <= range.maxVersion,
    )
  )
}

function mayRangeFail(state: State, range: RangeCondition): boolean {
  return !mayRangeBeMet(state, range) || existingKeysOf(state, range).some((key) => !key.isVersionExact)
}

/** Like `mayNeedConditionKeyChanged`, for the keys of a range. */
function mayNeedRangeChanged(state: State, range: RangeCondition, result: Result | undefined): boolean {
  if (result === undefined) return true
  return result.type === 'declined' ? !mayRangeFail(state, range) : !mayRangeBeMet(state, range)
}

/**
 * Whether this result of a conditional transaction may require an earlier write to the key that its condition
 * tests. If so, the search must also try orders that place such a write first.
 */
function mayNeedConditionKeyChanged(
  state: KeyState,
  condition: Condition,
  result: Result | undefined,
): boolean {
  if (result === undefined) return true
  if (result.type === 'declined') return !mayConditionFail(state, condition)
  return assumeCondition(state, condition) !== state
}

/**
 * Whether this result of a single-key operation may require an earlier write to its key. If so, the search
 * must also try orders that place such a write first. That is the case if the result is impossible in the
 * key's current state, or reveals a version that the state does not know yet.
 */
function mayNeedEarlierWrite(state: KeyState, part: KeyOperation, result: KeyResult | undefined): boolean {
  if (result === undefined && part.type === 'touch') return part.withHistory === true
  if (result === undefined) return part.type === 'increment' || conditionOf(part) !== undefined
  const stateAfter = stepKeyState(state, part, result)
  if (stateAfter === illegal) return true
  // A read or a refused write may need an earlier write if it reveals a new version. So may a touch, because
  // it keeps the current value, which some earlier call must have written.
  return (part.type === 'get' || part.type === 'touch' || result.type === 'refused') && stateAfter !== state
}

/**
 * Whether a write's condition could fail in this state of the key. If the key's exact version is unknown, a
 * condition on the version may either fail or hold.
 */
function mayConditionFail({ value, version, isVersionExact }: KeyState, condition: Condition): boolean {
  if (condition.type === 'absent') return value !== undefined
  if (condition.type === 'exists' || value === undefined) return value === undefined
  return !isVersionExact || version !== condition.version
}

function stepOnKey(
  state: State,
  operation: KeyOperation,
  result: KeyResult | undefined,
): State | typeof illegal {
  const stateAfter = stepKeyState(state.get(operation.key) ?? unwrittenState, operation, result)
  return stateAfter === illegal ? illegal : withKeyState(state, operation.key, stateAfter)
}

function withKeyState(state: State, key: string, stateAfter: KeyState): State {
  return stateAfter === (state.get(key) ?? unwrittenState) ? state : new Map(state).set(key, stateAfter)
}

function stepKeyState(state: KeyState, operation: KeyOperation, result: KeyResult | undefined): NextKeyState {
  switch (operation.type) {
    case 'get':
      return stepGet(state, result)
    case 'increment':
      return stepIncrement(state, operation.by, result)
    case 'touch':
      return stepTouch(state, operation.withHistory === true, result)
    case 'expire':
      return state.value === undefined ? illegal : stepDelete(state, result)
    case 'set':
    case 'delete': {
      if (result?.type === 'refused') return stepRefusal(state, operation.condition, result.version)
      const stateIfConditionMet = assumeCondition(state, operation.condition)
      if (stateIfConditionMet === illegal) return illegal
      return operation.type === 'set'
        ? stepSet(stateIfConditionMet, operation.value, result)
        : stepDelete(stateIfConditionMet, result)
    }
    default:
      throw new Error(`unknown operation ${operation satisfies never}`)
  }
}

/**
 * Whether the result of a single-key operation is impossible in this state of its key, and in every later
 * state.
 */
function isNeverLegal(
  { value, version, isVersionExact }: KeyState,
  operation: KeyOperation,
  result: KeyResult,
): boolean {
  const isOutdated = (seenVersion: number) =>
    seenVersion < version || (seenVersion === version && !isVersionExact)
  const condition = conditionOf(operation)
  if (condition?.type === 'version' && result.type !== 'refused' && isOutdated(condition.version)) return true
  switch (result.type) {
    case 'absent':
      return false
    case 'found':
      if (result.version === undefined) return false
      return isOutdated(result.version) || (result.version === version && result.value !== value)
    case 'written':
    case 'deleted':
    case 'counted':
    case 'renewed':
      return result.version !== undefined && result.version <= version
    case 'refused':
      return result.version > 0 && isOutdated(result.version)
    default:
      throw new Error(`unknown result ${result satisfies never}`)
  }
}

function stepGet(state: KeyState, result: KeyResult | undefined): NextKeyState {
  if (result === undefined) return state
  if (result.type === 'absent') return state.value === undefined ? state : illegal
  if (result.type !== 'found' || state.value !== result.value) return illegal
  return result.version === undefined ? state : withObservedVersion(state, result.version)
}

function stepSet(state: KeyState, value: string, result: KeyResult | undefined): NextKeyState {
  if (result !== undefined) {
    if (result.type !== 'written') return illegal
    if (result.created !== undefined && result.created !== (state.value === undefined)) return illegal
  }
  const version = result?.version
  if (version === undefined) return { value, version: state.version, isVersionExact: false }
  return version > state.version ? { value, version, isVersionExact: true } : illegal
}

/**
 * The state after an increment. Clients only increment numbers, so a value that is not a number is illegal.
 */
function stepIncrement(state: KeyState, by: number, result: KeyResult | undefined): NextKeyState {
  const value = Number(state.value ?? 0) + by
  if (!Number.isSafeInteger(value)) return illegal
  if (result === undefined) return { value: String(value), version: state.version, isVersionExact: false }
  if (result.type !== 'counted' || result.value !== value) return illegal
  const { version } = result
  if (version === undefined) return { value: String(value), version: state.version, isVersionExact: false }
  return version > state.version ? { value: String(value), version, isVersionExact: true } : illegal
}

/**
 * Returns the key's state after a touch, which renews its TTL. If the touch has an unknown outcome, this
 * function assumes that it took effect, and may have given the key a new version. The search covers the other
 * case by also trying orders without the touch.
 */
function stepTouch(state: KeyState, withHistory: boolean, result: KeyResult | undefined): NextKeyState {
  if (state.value === undefined) return result === undefined || result.type === 'absent' ? state : illegal
  if (result === undefined)
    return withHistory && state.isVersionExact ? { ...state, isVersionExact: false } : state
  if (result.type !== 'renewed') return illegal
  const { version } = result
  if (version === undefined) return state
  return withHistory && version > state.version ? { ...state, version, isVersionExact: true } : illegal
}

function stepDelete(state: KeyState, result: KeyResult | undefined): NextKeyState {
  if (result !== undefined) {
    if (result.type !== 'deleted') return illegal
    if (result.existed !== undefined && result.existed !== (state.value !== undefined)) return illegal
  }
  const version = result?.version
  if (version !== undefined && version <= state.version) return illegal
  if (version === undefined && state.value === undefined) return state
  return { value: undefined, version: version ?? state.version, isVersionExact: false }
}

function stepRefusal(state: KeyState, condition: Condition | undefined, version: number): NextKeyState {
  if (condition === undefined) return illegal
  if (state.value === undefined) return condition.type !== 'absent' && version === 0 ? state : illegal
  if (condition.type === 'exists') return illegal
  if (condition.type === 'version' && condition.version === version) return illegal
  return withObservedVersion(state, version)
}

/**
 * Returns the key's state on the assumption that the condition was met, which may reveal the key's version.
 * Returns `illegal` if the condition cannot be met.
 */
function assumeCondition(state: KeyState, condition: Condition | undefined): NextKeyState {
  if (condition === undefined) return state
  if (condition.type === 'absent') return state.value === undefined ? state : illegal
  if (state.value === undefined) return illegal
  return condition.type === 'exists' ? state : withObservedVersion(state, condition.version)
}

/**
 * The state after a call has observed that the current value has this version, or `illegal` if that is
 * impossible.
 */
function withObservedVersion(state: KeyState, version: number): NextKeyState {
  if (state.isVersionExact) return version === state.version ? state : illegal
  return version > state.version ? { ...state, version, isVersionExact: true } : illegal
}

function conditionOf(operation: KeyOperation): Condition | undefined {
  return operation.type === 'set' || operation.type === 'delete' ? operation.condition : undefined
}

function describeOperation(operation: Operation): string {
  if (operation.type === 'transaction') {
    const { steps, when, range } = operation
    const rangeText =
      range === undefined
        ? ''
        : ` if ${range.count} of ${range.keys.join(', ')} exist, up to version ${range.maxVersion}`
    const conditionText = when === undefined ? '' : ` if ${when.key} ${describeCondition(when.condition)}`
    return `[${steps.map(describeOperation).join('; ')}]${conditionText}${rangeText}`
  }
  const condition = conditionOf(operation)
  const conditionText = condition === undefined ? '' : ` if ${describeCondition(condition)}`
  if (operation.type === 'set') {
    const ttlText = operation.ttl === undefined ? '' : ` for ${operation.ttl} ms`
    return `set ${operation.key} = ${JSON.stringify(operation.value)}${ttlText}${conditionText}`
  }
  if (operation.type === 'increment') return `increment ${operation.key} by ${operation.by}`
  if (operation.type === 'touch') return `touch ${operation.key} for ${operation.ttl} ms`
  return `${operation.type} ${operation.key}${conditionText}`
}

function describeCondition(condition: Condition): string {
  return condition.type === 'version' ? `version ${condition.version}` : condition.type
}

function describeResult(result: Result | undefined): string {
  if (result === undefined) return 'unknown outcome'
  const versionText = 'version' in result ? ` at version ${result.version}` : ''
  switch (result.type) {
    case 'found':
      return `${JSON.stringify(result.value)}${versionText}`
    case 'absent':
      return 'absent'
    case 'written':
      return `${result.created === true ? 'created' : 'written'}${versionText}`
    case 'deleted':
      return `${result.existed === false ? 'nothing to delete' : 'deleted'}${versionText}`
    case 'counted':
      return `${result.value}${versionText}`
    case 'renewed':
      return `renewed${versionText}`
    case 'declined':
      return result.type
    case 'done':
      return `[${result.results.map(describeResult).join('; ')}]`
    case 'refused':
      return result.version === 0 ? 'refused, absent' : `refused${versionText}`
    default:
      throw new Error(`unknown result ${result satisfies never}`)
  }
}

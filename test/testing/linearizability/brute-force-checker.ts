// A reference linearizability checker for short histories. It tries every order of the calls on a simple
// store with plain numbers as versions.
//
// It shares only its types with the real checker. If no result names the version of a write, it tries the
// smallest possible version, and every version that some result mentions.

import type {
  Condition,
  KeyOperation,
  KeyResult,
  Operation,
  Result,
  Transaction,
} from '../../../src/testing/linearizability/key-value.ts'
import type { Call } from '../../../src/testing/linearizability/model.ts'

type Register = { readonly value: string; readonly version: number } | undefined

/** A key's register, and the last version that was assigned to the key. */
type Known = { readonly register: Register; readonly last: number }

const unknown: Known = { register: undefined, last: 0 }

const sliver = 1 / 1024

/** The state of all keys, by name. */
type World = Readonly<Record<string, Known>>

export function isLinearizable(calls: readonly Call<Operation, Result>[]): boolean {
  const whole = calls.some(({ operation }) => operation.type === 'transaction')
  if (whole) return explains(calls, {}, versionsIn(calls))
  const byKey = Map.groupBy(calls, ({ operation }) => ('key' in operation ? operation.key : ''))
  return [...byKey.values()].every((own) => explains(own, {}, versionsIn(own)))
}

function explains(
  left: readonly Call<Operation, Result>[],
  from: World,
  versions: readonly number[],
): boolean {
  if (left.every(({ result }) => result === undefined)) return true
  return left.some((call) => {
    // A call that ended before this one began must come first.
    if (left.some((other) => other.returnedAt < call.invokedAt)) return false
    const rest = left.filter((other) => other !== call)
    return worldsAfter(call, from, versions).some((world) => explains(rest, world, versions))
  })
}

/** The possible states after the call. Empty if the call cannot have its result in this state. */
function worldsAfter(
  { operation, result }: Call<Operation, Result>,
  from: World,
  versions: readonly number[],
): World[] {
  if (operation.type === 'transaction') return worldsAfterAll(operation, { result, from, versions })
  if (result?.type === 'done' || result?.type === 'declined') return []
  return outcomes({ operation, result }, from[operation.key] ?? unknown, versions).map((known) => ({
    ...from,
    [operation.key]: known,
  }))
}

function worldsAfterAll(
  { steps, when }: Transaction,
  given: { readonly result: Result | undefined; readonly from: World; readonly versions: readonly number[] },
): World[] {
  const { result, from, versions } = given
  const isMet = when === undefined || isConditionMet(when.condition, from[when.key]?.register)
  if (result?.type === 'declined') return isMet ? [] : [from]
  if (!isMet || (result !== undefined && result.type !== 'done')) return []
  return steps.reduce<World[]>(
    (worlds, operation, at) =>
      worlds.flatMap((world) => {
        const came = result?.results[at]
        return outcomes({ operation, result: came }, world[operation.key] ?? unknown, versions).map(
          (known) => ({
            ...world,
            [operation.key]: known,
          }),
        )
      }),
    [from],
  )
}

/** The possible states of a key after one single-key operation. */
function outcomes(
  { operation, result }: { readonly operation: KeyOperation; readonly result: KeyResult | undefined },
  from: Known,
  versions: readonly number[],
): Known[] {
  const { register, last } = from
  if (operation.type === 'get') {
    const fits =
      result === undefined ||
      (register === undefined
        ? result.type === 'absent'
        : result.type === 'found' &&
          result.value === register.value &&
          agrees(result.version, register.version))
    return fits ? [from] : []
  }
  if (operation.type === 'touch') {
    const fits = result === undefined || result.type === (register === undefined ? 'absent' : 'renewed')
    return fits ? [from] : []
  }
  if (operation.type === 'expire') {
    if (register === undefined || (result !== undefined && result.type !== 'deleted')) return []
    return versionsAfter(last, result, versions).map((version) => ({ register: undefined, last: version }))
  }
  if (operation.type === 'increment') {
    const value = Number(register?.value ?? 0) + operation.by
    const fits = result === undefined || (result.type === 'counted' && result.value === value)
    if (!Number.isSafeInteger(value) || !fits) return []
    return versionsAfter(last, result, versions).map((version) => ({
      register: { value: String(value), version },
      last: version,
    }))
  }
  if (!isConditionMet(operation.condition, register)) {
    const fits =
      result === undefined || (result.type === 'refused' && result.version === (register?.version ?? 0))
    return fits ? [from] : []
  }
  const isSet = operation.type === 'set'
  if (result !== undefined && result.type !== (isSet ? 'written' : 'deleted')) return []
  if (result?.type === 'written' && !agrees(result.created, register === undefined)) return []
  if (result?.type === 'deleted' && !agrees(result.existed, register !== undefined)) return []
  return versionsAfter(last, result, versions).map((version) => ({
    register: operation.type === 'set' ? { value: operation.value, version } : undefined,
    last: version,
  }))
}

/** The versions that a write may have assigned. */
function versionsAfter(last: number, result: KeyResult | undefined, versions: readonly number[]): number[] {
  const answered = result !== undefined && 'version' in result ? result.version : undefined
  const possible = answered === undefined ? [last + sliver, ...versions] : [answered]
  return possible.filter((version) => version > last)
}

function agrees<T>(answered: T | undefined, actual: T): boolean {
  return answered === undefined || answered === actual
}

function isConditionMet(condition: Condition | undefined, register: Register): boolean {
  switch (condition?.type) {
    case undefined:
      return true
    case 'absent':
      return register === undefined
    case 'exists':
      return register !== undefined
    case 'version':
      return register?.version === condition.version
    default:
      throw new Error(`unknown condition ${condition satisfies never}`)
  }
}

function versionsIn(calls: readonly Call<Operation, Result>[]): number[] {
  const versions = new Set<number>()
  for (const { operation, result } of calls) {
    for (const came of result?.type === 'done' ? result.results : [result])
      if (came !== undefined && 'version' in came && came.version !== undefined) versions.add(came.version)
    const condition = operation.type === 'transaction' ? operation.when?.condition : conditionOf(operation)
    if (condition?.type === 'version') versions.add(condition.version)
  }
  return [...versions]
}

function conditionOf(operation: KeyOperation): Condition | undefined {
  return operation.type === 'set' || operation.type === 'delete' ? operation.condition : undefined
}

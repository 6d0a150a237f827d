// Commits scripts as one plain transaction. This is needed during an upgrade, while some member supports only
// version 5 of the log's commands, which has no command for a script's writes.

import { TrivetError } from '../../../protocol/errors.ts'
import { operationLimits } from '../../../protocol/rest.ts'
import type { Command, Operation, TransactionCondition } from '../../../store/model/commands.ts'
import { maxLockedKeys } from '../../../store/model/key-locks.ts'
import type { Outcome } from '../../../store/model/outcomes.ts'
import { countOfType, type ScriptWrite, type WriteSetCommand } from '../../../store/model/scripts.ts'
import type { CommitPlan, EvaluatedScript, ScriptTask } from '../evaluation.ts'
import { toLatin1 } from '../key-view.ts'

const maxKeysToGuessAmong = 8

export function planCommitAsTransaction(
  evaluatedScripts: readonly EvaluatedScript[],
  tasks: readonly ScriptTask[],
): CommitPlan {
  const { transaction, mergedCount } = mergeWriteSets(evaluatedScripts.map(({ writeSet }) => writeSet))
  const outcomeOf = (outcome: Outcome, writeSet: WriteSetCommand, at: number): Outcome => {
    if (outcome.type !== 'transaction') return outcome
    if (!outcome.succeeded) return guessConflict(writeSet, tasks[at]?.keys ?? [])
    return {
      type: 'committed',
      revision: mergedCount === 1 && writeSet.steps.length > 0 ? outcome.revision : 0,
    }
  }
  return {
    commands: [transaction],
    toScriptAttempts: (results) =>
      results.flatMap((result) =>
        evaluatedScripts
          .slice(0, mergedCount)
          .map(({ writeSet, response }, at) =>
            'error' in result
              ? result
              : { value: { outcome: outcomeOf(result.value.outcome, writeSet, at), response } },
          ),
      ),
  }
}

/**
 * Guesses which key caused a conflict, because a failed transaction does not say which condition failed. The
 * likely cause is a key that the script has read without a lock. Naming that key makes the next attempt lock
 * it. If there are more than `maxKeysToGuessAmong` such keys, the result names no key, and the next attempt
 * may lock the whole store.
 */
function guessConflict({ expected }: WriteSetCommand, declaredKeys: readonly Uint8Array[]): Outcome {
  const lockedKeys = new Set(declaredKeys.slice(0, maxLockedKeys).map(toLatin1))
  const conditionsOnUnlockedKeys = [...expected].filter(({ key }) => !lockedKeys.has(toLatin1(key)))
  const key =
    conditionsOnUnlockedKeys.length > maxKeysToGuessAmong
      ? undefined
      : (conditionsOnUnlockedKeys[0]?.key ?? declaredKeys[0])
  return key === undefined ? { type: 'conflict' } : { type: 'conflict', key }
}

/**
 * Merges write sets into one transaction, from the start of the list and as long as they fit. `mergedCount`
 * says how many were merged. All write sets must have the same token.
 *
 * A transaction has one revision. So if several scripts set the same key, watchers see only the last value. A
 * set and a delete of the same key are never merged.
 */
function mergeWriteSets(writeSets: readonly WriteSetCommand[]): {
  readonly transaction: Command
  readonly mergedCount: number
} {
  const { token = '', store = '' } = writeSets[0] ?? {}
  const conditions: TransactionCondition[] = []
  const lastWriteByKey = new Map<string, ScriptWrite>()
  let mergedCount = 0
  for (const writeSet of writeSets) {
    const refusal = reasonNotToMerge(writeSet, conditions.length, lastWriteByKey)
    if (refusal !== undefined && mergedCount === 0) throw refusal
    if (refusal !== undefined) break
    for (const expectation of writeSet.expected) {
      if (
        (expectation.type === 'exists' || expectation.type === 'revision') &&
        !lastWriteByKey.has(toLatin1(expectation.key))
      )
        conditions.push({ ...expectation, store })
    }
    for (const step of writeSet.steps)
      for (const write of step) lastWriteByKey.set(toLatin1(write.key), write)
    mergedCount += 1
  }
  const then = Array.from(lastWriteByKey.values(), (write): Operation => {
    if (write.type === 'delete') return { ...write, store }
    const { expires, ...setWrite } = write
    return { ...setWrite, store, ttl: expires === undefined ? 'none' : { until: expires } }
  })
  return {
    transaction: { type: 'transaction', token, if: conditions, then, else: [] },
    mergedCount,
  }
}

function reasonNotToMerge(
  { expected, steps }: WriteSetCommand,
  conditions: number,
  lastWriteByKey: ReadonlyMap<string, ScriptWrite>,
): TrivetError | undefined {
  const limit = operationLimits.operations
  const scriptWrites = new Map<string, ScriptWrite>()
  let mixesSetAndDelete = false
  for (const write of steps.flatMap((step) => [...step])) {
    const keyString = toLatin1(write.key)
    mixesSetAndDelete ||=
      (scriptWrites.get(keyString) ?? lastWriteByKey.get(keyString) ?? write).type !== write.type
    scriptWrites.set(keyString, write)
  }
  const untilUpgradedText = 'until every member of the cluster is upgraded'
  if (countOfType(expected, 'listing') > 0)
    return new TrivetError('invalid-request', `An atomic request must not list keys ${untilUpgradedText}`)
  if (conditions + expected.length > limit || lastWriteByKey.size + scriptWrites.size > limit)
    return new TrivetError(
      'request-too-large',
      `One atomic request must use at most ${limit} keys ${untilUpgradedText}`,
      { limit },
    )
  return mixesSetAndDelete
    ? new TrivetError('request-too-large', `These commands must be sent separately ${untilUpgradedText}`)
    : undefined
}

// Checks an operation on one key, and lets `model/operations.ts` decide it. Single-key commands and
// transactions both use this code.

import assert from 'node:assert/strict'
import { maxKeyBytes } from '../../model/bounds.ts'
import type { Condition } from '../../model/commands.ts'
import { isExpired } from '../../model/expiry.ts'
import { supports } from '../../model/features.ts'
import {
  type CurrentRecord,
  type Decision,
  type DecisionContext,
  definitionOf,
  type KeyOperation,
} from '../../model/operations.ts'
import type { HandlerContext, Refused } from '../commit.ts'
import type { ReadContext } from '../steps.ts'
import type { PreviousRecord } from '../stored-values.ts'
import { refuseLease } from './leases.ts'

/**
 * Decides an operation on one key. The caller has already checked the grants (403) and found the store (404).
 * The remaining checks run in the order that the API documents: the key (400), the value's size (413), and
 * the conditions (412).
 */
export function decideOperation(
  operation: KeyOperation,
  conditions: readonly Condition[],
  { store, present, lease }: Pick<DecisionContext, 'store' | 'present' | 'lease'>,
  { state, step, token }: HandlerContext,
): Decision | Refused {
  const { length } = operation.key
  if (length > maxKeyBytes || (length === 0 && !supports(step.version, 'emptyKey')))
    return { type: 'refused', code: 'invalid-key', limit: maxKeyBytes }
  const { valueBytes, commandVersion, logTime: time } = state
  const context = { store, valueBytes, present, lease, revision: state.revision + 1, time, commandVersion }
  const definition = definitionOf(operation.type)
  return (
    definition.validate?.(operation, context) ??
    refuseLease(operation, token, state.leases) ??
    refuseIfConditionFails(conditions, present) ??
    definition.decide(operation, context)
  )
}

/** Returns the record as commands see it, which is undefined once the record has expired. */
export function undefinedIfExpired(
  record: PreviousRecord | undefined,
  state: ReadContext,
): PreviousRecord | undefined {
  return record === undefined || isExpired(record, state.expiryCutoff) ? undefined : record
}

function refuseIfConditionFails(
  conditions: readonly Condition[],
  present: CurrentRecord | undefined,
): Refused | undefined {
  for (const condition of conditions) {
    if (!isMet(condition, present))
      return { type: 'refused', code: 'condition-failed', revision: present?.revision ?? 0 }
  }
  return undefined
}

function isMet(condition: Condition, present: CurrentRecord | undefined): boolean {
  switch (condition.type) {
    case 'exists':
      return present !== undefined
    case 'absent':
      return present === undefined
    case 'revision':
      return present !== undefined && condition.revisions.includes(present.revision)
    default:
      throw new assert.AssertionError({ message: `Unknown condition ${condition satisfies never}` })
  }
}

// The checks that every operation on one key passes before `model/operations.ts` decides it.

import assert from 'node:assert/strict'
import { maxKeyBytes } from '../model/bounds.ts'
import { supports } from '../model/features.ts'
import {
  type CurrentRecord,
  type DecisionContext,
  definitionOf,
  type KeyOperation,
  type Refusal,
} from '../model/operations.ts'
import type { Condition, Outcome } from '../model/types.ts'

/** `version` is that of the command's encoding. */
type CheckContext = DecisionContext & { readonly version: number }

/** Refuses keys, content types and values that no store can hold, whatever the key holds now. */
export function refuseContent(
  operation: KeyOperation,
  context: Pick<CheckContext, 'store' | 'valueBytes' | 'version'>,
): Refusal | undefined {
  const { version } = context
  if (operation.key.length > maxKeyBytes || (operation.key.length === 0 && !supports(version, 'emptyKey'))) {
    return { type: 'refused', code: 'invalid-key', limit: maxKeyBytes }
  }
  return definitionOf(operation.type).validate?.(operation, context)
}

export function refuseConditions(
  conditions: readonly Condition[],
  present: CurrentRecord | undefined,
): Extract<Outcome, { type: 'refused' }> | undefined {
  for (const condition of conditions) {
    if (!holds(condition, present))
      return { type: 'refused', code: 'condition-failed', revision: present?.revision ?? 0 }
  }
  return undefined
}

function holds(condition: Condition, present: CurrentRecord | undefined): boolean {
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

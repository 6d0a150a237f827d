// The checks that every operation on one key passes before `model/operations.ts` decides it.

import assert from 'node:assert/strict'
import { maxKeyBytes } from '../model/bounds.ts'
import { supports } from '../model/features.ts'
import { permits } from '../model/grants.ts'
import {
  accessOf,
  type CurrentRecord,
  type DecisionContext,
  definitionOf,
  type KeyOperation,
  type Refusal,
} from '../model/operations.ts'
import type { Condition, KeyCommand, Outcome, StoreDefinition, Token } from '../model/types.ts'
import type { LeaseTable } from '../tables/leases.ts'
import { refuseLease } from './leases.ts'

/** `version` is that of the command's encoding. */
type CheckContext = DecisionContext & { readonly version: number }

/**
 * Returns the refusal of a single write; undefined if the write is to be decided. Refusals come in the order of the API: 401, 403, 404,
 * 400, 413, 412.
 */
export function refuse(
  command: KeyCommand,
  context: {
    readonly token: Token | undefined
    readonly store: StoreDefinition | undefined
    readonly leases: LeaseTable
  } & Pick<CheckContext, 'valueBytes' | 'version' | 'present'>,
): Outcome | undefined {
  const { token, store, valueBytes, version, present } = context
  if (token === undefined) return { type: 'refused', code: 'unauthenticated' }
  const target = { store: command.store, access: accessOf(command.type), within: command.key }
  if (!permits(token.principal, target)) return { type: 'refused', code: 'access-denied' }
  if (store === undefined) return { type: 'refused', code: 'no-such-store' }
  const invalid =
    refuseContent(command, { store, valueBytes, version }) ?? refuseLease(command, token, context.leases)
  if (invalid !== undefined) return invalid
  if (!command.conditions.every((condition) => holds(condition, present))) {
    return { type: 'refused', code: 'condition-failed', revision: present?.revision ?? 0 }
  }
  return undefined
}

/** Refuses keys, content types and values that no store can hold, whatever the key holds now. */
export function refuseContent(
  operation: KeyOperation,
  { store, valueBytes, version }: Pick<CheckContext, 'store' | 'valueBytes' | 'version'>,
): Refusal | undefined {
  if (operation.key.length > maxKeyBytes || (operation.key.length === 0 && !supports(version, 'emptyKey'))) {
    return { type: 'refused', code: 'invalid-key', limit: maxKeyBytes }
  }
  return definitionOf(operation.type).validate?.(operation, { store, valueBytes })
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

// Executes the items of a batch that create, renew and revoke leases. They name no keys, so they keep no order with
// the batch's other items.

import assert from 'node:assert/strict'
import type { CommandResult } from '../node/node-api.ts'
import { TrivetError } from '../protocol/errors.ts'
import type { Command } from '../store/model/commands.ts'
import { teamOf } from '../store/model/identity.ts'
import type { BatchItem } from './batch-items.ts'
import { type BatchIdempotency, idempotencyInBatch } from './idempotency.ts'
import { isLeaseRequest, type LeaseRequest, type LeaseResponse } from './leases.ts'
import type { WriteId } from './parse.ts'
import type { Permit } from './permit.ts'
import { requireTrivetError } from './refusals.ts'
import type { Service } from './service.ts'

export type LeaseItem = BatchItem & {
  readonly parsed: { readonly operation: LeaseRequest; readonly id: WriteId }
}

type LeaseItemOptions = {
  readonly idempotency: BatchIdempotency | undefined
  /** Called once for each item. `result` is absent unless this node has applied the item. */
  readonly onResponse: (
    item: BatchItem,
    response: LeaseResponse | TrivetError,
    result?: CommandResult,
  ) => void
}

export function isLeaseItem(item: BatchItem): item is LeaseItem {
  return !(item.parsed instanceof TrivetError) && isLeaseRequest(item.parsed.operation)
}

/** Rejects only if the client has disconnected. */
export async function executeLeaseItems(
  { leases, writes }: Service,
  permit: Permit,
  items: readonly LeaseItem[],
  { idempotency: batchIdempotency, onResponse }: LeaseItemOptions,
): Promise<void> {
  const accepted: { readonly item: LeaseItem; readonly command: Command }[] = []
  for (const item of items) {
    try {
      const { operation, id } = item.parsed
      const idempotency = idempotencyInBatch(batchIdempotency, item.position, id)
      accepted.push({ item, command: leases.commandOf({ permit, idempotency }, operation) })
    } catch (error) {
      onResponse(item, requireTrivetError(error))
    }
  }
  if (accepted.length === 0) return
  const { deadline, signal, trace, token } = permit
  // The bulk window bounds these commands too. They count as a team of their own, because a renewal must not wait
  // behind the imports of its team.
  const results = await writes.executeCommands(
    accepted.map(({ command }) => command),
    { deadline, signal, trace, keyCount: accepted.length, team: `${teamOf(token)} leases` },
  )
  for (const [at, { item }] of accepted.entries()) {
    const result = results[at]
    assert(result !== undefined, 'every command has a result')
    try {
      if ('error' in result) throw result.error
      onResponse(item, leases.responseOf(permit, item.parsed.operation, result.value), result.value)
    } catch (error) {
      onResponse(item, requireTrivetError(error), 'value' in result ? result.value : undefined)
    }
  }
}

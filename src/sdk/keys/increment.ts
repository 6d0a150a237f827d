// An increment that also returns when its key expires. It increments and reads the key in one transaction.

import { conditionFailed } from '../../protocol/errors.ts'
import type { Backend } from '../model/backend.ts'
import { check, type IncrementOperation, op, type WriteConditions } from '../model/operations.ts'
import { ForgottenReads, type TransactionOutcome } from '../model/results.ts'
import type { Increment, WriteOptions } from '../model/types.ts'

/** Like a plain increment, rejects with `condition-failed` if `ifRevision` or `ifAbsent` is not met. */
export async function incrementDetailed(
  backend: Backend,
  { ifRevision, ifAbsent, ...operation }: IncrementOperation & WriteConditions,
  options: WriteOptions,
): Promise<Increment> {
  const { store, key } = operation
  const conditions = [
    ...(ifRevision === undefined ? [] : [check.revision(store, key, ifRevision)]),
    ...(ifAbsent === undefined ? [] : [check.absent(store, key)]),
  ]
  const headOperation = op.head(store, key)
  try {
    const transaction = { conditions, onSuccess: [operation, headOperation], onFailure: [headOperation] }
    return readIncrement(key, await backend.transact(transaction, options))
  } catch (error) {
    // The transaction was committed, but its first response was lost. The response to the retry has the sum,
    // but lacks the key's expiry. So the client reads the expiry separately, which is safe because later
    // increments do not change it.
    if (!(error instanceof ForgottenReads) || !error.transacted.succeeded) throw error
    const { entry } = await backend.run(op.get(store, key), { signal: options.signal })
    return readIncrement(key, {
      ...error.transacted,
      results: [...error.transacted.results, { op: 'head', entry }],
    })
  }
}

function readIncrement(key: string, { succeeded, revision, results }: TransactionOutcome): Increment {
  const incrementResult = results.find((result) => result.op === 'increment')
  const entry = results.find((result) => result.op === 'head')?.entry
  if (succeeded && incrementResult !== undefined) {
    return {
      value: incrementResult.value,
      revision,
      ...(entry?.expires === undefined ? {} : { expires: entry.expires }),
    }
  }
  throw conditionFailed(key, entry?.revision)
}

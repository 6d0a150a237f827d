// An increment that also returns when its key expires. It increments and reads the key in one transaction.

import { conditionFailed } from '../protocol/errors.ts'
import type { Backend } from './backend.ts'
import { type Conditions, check, type IncrementOperation, op } from './operations.ts'
import { ForgottenReads, type TransactionOutcome } from './results.ts'
import type { Increment, WriteOptions } from './types.ts'

/** Rejects with `condition-failed` when the conditions do not hold, as an increment does. */
export async function incrementDetailed(
  backend: Backend,
  { ifRevision, ifAbsent, ...operation }: IncrementOperation & Conditions,
  options: WriteOptions,
): Promise<Increment> {
  const { store, key } = operation
  const conditions = [
    ...(ifRevision === undefined ? [] : [check.revision(store, key, ifRevision)]),
    ...(ifAbsent === undefined ? [] : [check.absent(store, key)]),
  ]
  const head = op.head(store, key)
  try {
    const transaction = { conditions, onSuccess: [operation, head], onFailure: [head] }
    return readIncrement(key, await backend.transact(transaction, options))
  } catch (error) {
    // The response to a repeated transaction has the sum, but not what the transaction read. So the key is read again:
    // increments do not change its expiry.
    if (!(error instanceof ForgottenReads) || !error.transacted.succeeded) throw error
    const { entry } = await backend.run(op.get(store, key), { signal: options.signal })
    return readIncrement(key, {
      ...error.transacted,
      results: [...error.transacted.results, { op: 'head', entry }],
    })
  }
}

function readIncrement(key: string, { succeeded, revision, results }: TransactionOutcome): Increment {
  const sum = results.find((result) => result.op === 'increment')
  const entry = results.find((result) => result.op === 'head')?.entry
  if (succeeded && sum !== undefined) {
    return { value: sum.value, revision, ...(entry?.expires === undefined ? {} : { expires: entry.expires }) }
  }
  throw conditionFailed(key, entry?.revision)
}

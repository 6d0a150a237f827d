// Executes one operation in the shape that REST and the SDK share, from authorization to response.

import type { Idempotency } from './idempotency.ts'
import type { InputDialect } from './input/input.ts'
import { type Response, responseOfRead, responseOfResult } from './operations.ts'
import { isWrite, parseStandaloneOperation, rawTargetOf } from './parse.ts'
import type { Call } from './permit.ts'
import type { Service } from './service.ts'

/**
 * Authorizes, parses and executes one operation. The call's `mode` and `minRevision` apply only to reads. The
 * function reserves no memory. It rejects if the service or the state machine refuses the operation.
 */
export async function executeSingle(
  { auth, reads, writes }: Service,
  call: Call & { readonly minRevision?: number | undefined; readonly idempotency?: Idempotency | undefined },
  rawOperation: unknown,
  dialect: InputDialect,
): Promise<Response> {
  const target = rawTargetOf(rawOperation)
  let permit = await auth.authorize({
    ...call,
    target,
    mode: target?.access === 'read' ? call.mode : 'write',
  })
  const { operation, conditions } = parseStandaloneOperation(rawOperation, dialect)
  if (isWrite(operation))
    return responseOfResult(
      (await writes.write(permit, { operation, conditions, idempotency: call.idempotency })).unwrap(),
    )
  if (call.minRevision !== undefined) permit = await auth.reauthorize(permit, call.minRevision)
  const { type, key } = operation
  return responseOfRead(type, await reads.get(permit, key, { needsValue: () => type === 'get' }))
}

// Transactions: operations on any of the token's stores. All of them take effect or none, depending on conditions.

import { present } from '../../service/operations.ts'
import { tryReadTransaction } from '../../service/read-transaction.ts'
import type { App } from '../app.ts'
import { parseIdempotency } from '../codec/idempotency.ts'
import { stalenessOf } from '../codec/staleness.ts'
import { permitOf } from '../gate.ts'
import { readOperationBody, sendResults } from '../http/operation-requests.ts'
import { reservationFor } from '../http/request-reservation.ts'
import { takeOver, unwrap } from '../http/routed-response.ts'
import type { RouteContext } from '../route-context.ts'
import { StalenessQuery } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'
import { TransactionRequest, TransactionResponse } from '../schemas/operations.ts'

const lists = ['if', 'then', 'else'] as const

export function addTransactionRoute(app: App, context: RouteContext): void {
  const { transactions, budget } = context.service
  const rule = context.gate.route({ need: 'data', mode: 'write', idempotent: true })
  app.route({
    ...rule,
    config: { ...rule.config, readsBody: true },
    method: 'POST',
    url: '/v1/transactions',
    schema: {
      operationId: 'executeTransaction',
      summary: 'Execute a conditional transaction on any granted stores',
      querystring: StalenessQuery,
      ...documented({
        headers: ['idempotency-key', 'trivet-session', 'trivet-timeout'],
        operations: { takes: TransactionRequest, responses: TransactionResponse },
      }),
    },
    handler: async (request, reply) => {
      const idempotency = parseIdempotency(request.headers)
      const staleness = stalenessOf(request.query)
      const permit = permitOf(request)
      const { form, fields } = await readOperationBody(request.direct, permit, context, lists)
      const input = { conditions: fields['if'], onSuccess: fields['then'], onFailure: fields['else'] }
      const transaction = await transactions.parse(permit, input, { base64: form === 'json' })
      const openReservation = () => reservationFor(budget.answers, request.direct, permit)
      const respond = (results: Parameters<typeof sendResults>[2]) => {
        const response = takeOver(reply)
        return sendResults(response, form, results).catch((thrown) => response.fail(thrown))
      }
      // The log must remember a transaction that the client has named.
      if (staleness !== undefined && idempotency === undefined) {
        const read = await tryReadTransaction(context.service, permit, transaction, {
          staleness,
          openReservation,
        })
        if (read !== undefined) {
          const { results, ...fields } = read
          return respond({ fields, results })
        }
      }
      const write = await transactions.execute(permit, transaction, { idempotency, openReservation })
      const { succeeded, revision, results } = unwrap(reply, write)
      return respond({
        fields: { succeeded, revision },
        results: results.map(present),
      })
    },
  })
}

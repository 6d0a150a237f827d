// The routes that run many operations on any of the token's stores in one request. The operations of a batch
// are independent. The operations of a transaction take effect atomically, depending on its conditions.

import { responseOfResult } from '../../service/operations.ts'
import { tryReadTransaction } from '../../service/read-transaction.ts'
import { parseStalenessOrThrow } from '../codec/staleness.ts'
import { dataWriteRule } from '../gate.ts'
import { readOperationBody, sendResults } from '../http/operation-requests.ts'
import { hijackResponse } from '../http/routed-response.ts'
import { route } from '../route.ts'
import { KeyReadQuery, StalenessQuery } from '../schemas/keys.ts'
import { documentJsonAndMsgpack } from '../schemas/openapi.ts'
import {
  BatchRequest,
  BatchResponse,
  TransactionRequest,
  TransactionResponse,
} from '../schemas/operations.ts'

const transactionFields = ['if', 'then', 'else'] as const

export const operationRoutes = [
  route({
    method: 'POST',
    url: '/v1/batch',
    rule: dataWriteRule,
    operationId: 'executeBatch',
    summary: 'Up to 1,000 independent operations, each as if sent alone',
    query: KeyReadQuery,
    handlerChecksRequestItself: true,
    openApi: documentJsonAndMsgpack(BatchRequest, BatchResponse),
    handler: ({ batchHandler, reply }) => batchHandler.serve(reply),
  }),

  route({
    method: 'POST',
    url: '/v1/transactions',
    rule: dataWriteRule,
    operationId: 'executeTransaction',
    summary: 'Execute a conditional transaction on any granted stores',
    query: StalenessQuery,
    handlerReadsBody: true,
    openApi: documentJsonAndMsgpack(TransactionRequest, TransactionResponse),
    handler: async (call) => {
      const { service, getWriteCaller, query, openReservation, reply, response } = call
      const { permit, idempotency } = getWriteCaller()
      const staleness = parseStalenessOrThrow(query)
      const { format, fields } = await readOperationBody(response, permit, call, transactionFields)
      const rawTransaction = {
        conditions: fields['if'],
        onSuccess: fields['then'],
        onFailure: fields['else'],
      }
      const transaction = await service.transactions.parse(permit, rawTransaction, {
        base64: format === 'json',
      })
      const respond = ({ results, ...fields }: { readonly results: readonly object[] }) =>
        sendResults(hijackResponse(reply), format, { topLevelFields: fields, results }).catch((thrown) =>
          response.sendError(thrown),
        )
      // With `maxStale`, a transaction that only reads may be answered from this node's state. That shortcut
      // is not taken if the request has an idempotency header. Such a request must go through the Raft log,
      // because the cluster must remember its outcome for a retry.
      if (staleness !== undefined && idempotency === undefined) {
        const readOutcome = await tryReadTransaction(service, permit, transaction, {
          staleness,
          openReservation,
        })
        if (readOutcome !== undefined) return respond(readOutcome)
      }
      const writeReply = await service.transactions.execute(permit, transaction, {
        idempotency,
        openReservation,
      })
      const { succeeded, revision, results } = response.recordWriteAndGetOutcome(writeReply)
      const transactionResponse = { succeeded, revision, results: results.map(responseOfResult) }
      return respond(transactionResponse)
    },
  }),
]

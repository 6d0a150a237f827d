// The routes that run many operations on any of the token's stores in one request. The operations of a batch
// are independent. The operations of a transaction take effect atomically, depending on its conditions.

import { dataWriteRule } from '../gate.ts'
import { route } from '../route.ts'
import { KeyReadQuery, StalenessQuery } from '../schemas/keys.ts'
import { documentJsonAndMsgpack, withRowFrames } from '../schemas/openapi.ts'
import {
  BatchRequest,
  BatchResponse,
  TransactionRequest,
  TransactionResponse,
} from '../schemas/operations.ts'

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
    handler: ({ batchHandler, reply }) => batchHandler.serve(reply, '/v1/batch'),
  }),

  route({
    method: 'POST',
    url: '/v1/transactions',
    rule: dataWriteRule,
    operationId: 'executeTransaction',
    summary: 'Execute a conditional transaction on any granted stores',
    query: StalenessQuery,
    handlerChecksRequestItself: true,
    openApi: withRowFrames(
      documentJsonAndMsgpack(TransactionRequest, TransactionResponse),
      'A transaction with only gets may respond with one frame',
    ),
    handler: ({ batchHandler, reply }) => batchHandler.serve(reply, '/v1/transactions'),
  }),
]

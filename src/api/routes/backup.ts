// The routes that stream a backup of all the cluster's data, and that restore such a backup into a cluster
// without keys.

import type { IncomingMessage } from 'node:http'
import { BackupRestored } from '../../protocol/backup.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { defaultContentType, headers } from '../../protocol/rest.ts'
import { sendContinueIfExpected, stopBodyTimer } from '../http/body.ts'
import { sendChunks } from '../http/routed-response.ts'
import { route } from '../route.ts'
import { closedObject, optionalFlag } from '../schemas/fields.ts'
import { ReadQuery } from '../schemas/keys.ts'
import { binaryContent } from '../schemas/openapi.ts'

const backupDescription = 'The backup, in frames with checksums that end with counts and a digest'

export const backupRoutes = [
  route({
    method: 'GET',
    url: '/v1/backup',
    rule: { requiredAccess: 'backup', authorizationMode: 'read', isServedInDispute: true },
    operationId: 'downloadBackup',
    summary: 'Download a consistent backup of stores, keys and tokens',
    query: closedObject({ consistency: ReadQuery.properties.consistency }),
    openApi: { response: { 200: { description: backupDescription, ...binaryContent(backupDescription) } } },
    handler: async ({ service, permit, openReservation, reply, responseContext }) => {
      const disputingIds = await service.admin.membersInDispute()
      const frames = await service.admin.backup(permit, openReservation())
      if (disputingIds.length > 0) reply.header(headers.dispute, disputingIds.join(', '))
      const next = async () => {
        const frame = await frames.next()
        if (frame.done !== true) return frame.value
        responseContext.metrics.recordBackupSent()
        return undefined
      }
      await sendChunks(reply.type(defaultContentType), { next, close: () => frames.return() })
    },
  }),

  route({
    method: 'POST',
    url: '/v1/restore',
    rule: { requiredAccess: 'admin', authorizationMode: 'write' },
    operationId: 'restoreBackup',
    summary: 'Restore a backup atomically into a cluster without keys',
    query: closedObject({
      withAdmins: optionalFlag("Also restore the backup's admin tokens, even those that were revoked since"),
    }),
    handlerReadsBody: true,
    resultSchema: BackupRestored,
    openApi: { headers: [], body: binaryContent('The response of GET /v1/backup') },
    handler: async ({ service, permit, query, request, response }) => {
      sendContinueIfExpected(request.raw)
      // The upload gets no time limit, because a backup is as large as the cluster's data. Its size needs no
      // limit either, because the restore processes it chunk by chunk.
      stopBodyTimer(request.raw)
      const restoreResult = await service.admin.restore(permit, chunksOf(request.raw), query)
      response.revision = restoreResult.revision
      return restoreResult
    },
  }),
]

/**
 * Yields the chunks of the request body as they arrive. If the caller stops early, the connection stays open,
 * so that an error response can still be sent.
 */
async function* chunksOf(message: IncomingMessage): AsyncGenerator<Uint8Array, void> {
  try {
    yield* message.iterator({ destroyOnReturn: false })
  } catch (cause) {
    throw new TrivetError('invalid-request', 'The request ended before its body did', { cause })
  }
}

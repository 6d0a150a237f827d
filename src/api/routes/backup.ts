// Backup and restore: all data of the cluster as a stream of bytes, or such a stream into a cluster without keys.

import type { IncomingMessage } from 'node:http'
import { Restored } from '../../protocol/backup.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { defaultContentType } from '../../protocol/rest.ts'
import type { App } from '../app.ts'
import { permitOf } from '../gate.ts'
import { startBody, stopClock } from '../http/body.ts'
import { reservationFor } from '../http/request-reservation.ts'
import { sendPieces, setRevision } from '../http/routed-response.ts'
import type { RouteContext } from '../route-context.ts'
import { NoQuery } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'

export function addBackupRoutes(app: App, { service, gate, metrics }: RouteContext): void {
  app.route({
    ...gate.route({ need: 'backup', mode: 'read' }),
    method: 'GET',
    url: '/v1/backup',
    schema: {
      operationId: 'downloadBackup',
      summary: 'Download a consistent backup of stores, keys and tokens',
      querystring: NoQuery,
      ...documented({
        headers: ['trivet-timeout'],
        returnsBytes: 'The backup, in frames with checksums that end with counts and a digest',
      }),
    },
    handler: async (request, reply) => {
      const permit = permitOf(request)
      const reservation = reservationFor(service.budget.answers, request.direct, permit)
      const frames = await service.admin.backup(permit, reservation)
      const next = async () => {
        const frame = await frames.next()
        if (frame.done !== true) return frame.value
        metrics.backupSent()
        return undefined
      }
      await sendPieces(reply.type(defaultContentType), { next, close: () => frames.return() })
    },
  })

  const guarded = gate.route({ need: 'admin', mode: 'write' })
  app.route({
    ...guarded,
    config: { ...guarded.config, readsBody: true },
    method: 'POST',
    url: '/v1/restore',
    schema: {
      operationId: 'restoreBackup',
      summary: 'Restore a backup atomically into a cluster without keys',
      querystring: NoQuery,
      ...documented({ takesBytes: 'The response of GET /v1/backup', responses: { 200: Restored } }),
    },
    handler: async (request, reply) => {
      startBody(request.raw)
      // No time limit, because this body is as long as the cluster's data. Only one step of it is in memory at a time.
      stopClock(request.raw)
      const restored = await service.admin.restore(permitOf(request), chunksOf(request.raw))
      setRevision(reply, restored.revision)
      return reply.send({ ...restored, tokens: [...restored.tokens] })
    },
  })
}

/** The body as it arrives. Reading only its beginning leaves the connection open, because the response still needs it. */
async function* chunksOf(message: IncomingMessage): AsyncGenerator<Uint8Array, void> {
  try {
    yield* message.iterator({ destroyOnReturn: false })
  } catch (cause) {
    throw new TrivetError('invalid-request', 'The request ended before its body did', { cause })
  }
}

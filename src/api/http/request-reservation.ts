// Ties memory reservations to HTTP requests. A reservation is released when the response is sent, or when the
// client disconnects.

import type { Pool } from '../../budget/pool.ts'
import { clientConnectionOf, type Reservation } from '../../budget/reservation.ts'
import type { WaitOptions } from '../../node/node-api.ts'
import type { AnyResponse } from './fast-connection.ts'
import type { AnyRequest } from './fast-request.ts'

export type HttpExchange = { readonly message: AnyRequest; readonly response: AnyResponse }

/**
 * The client for which memory is reserved: the token that is charged, and how long the request may wait for
 * memory.
 */
export type ReservationOwner = WaitOptions & { readonly tokenHash: string }

export function reservationFor(
  pool: Pool,
  { message, response }: HttpExchange,
  { tokenHash, signal }: ReservationOwner,
): Reservation {
  const reservation = pool.reservation(
    tokenHash,
    clientConnectionOf(message.socket, () => !message.complete),
  )
  const releaseReservation = (): void => {
    signal?.removeEventListener('abort', releaseReservation)
    reservation.close()
  }
  signal?.addEventListener('abort', releaseReservation)
  response.once('close', releaseReservation)
  if (signal?.aborted === true) releaseReservation()
  return reservation
}

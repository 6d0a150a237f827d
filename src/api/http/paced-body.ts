// A response body that is made piece by piece. The next piece is made only when the socket has taken the last one.

import { Readable } from 'node:stream'
import type { Reservation } from '../../budget/reservation.ts'

/** Functions instead of a generator, because a suspended generator keeps its last piece in memory. */
export type Pieces = {
  /** Undefined at the end. Never empty. It may reserve on the reservation. */
  readonly next: () => Promise<Uint8Array | undefined>
  /** Called once, however the body ends, and never during `next`. */
  readonly close?: () => Promise<unknown>
}

/** `reservation` holds each piece until the socket has taken it. */
export function pacedBody({ next, close }: Pieces, reservation?: Reservation): Readable {
  let making: Promise<void> = Promise.resolve()
  const make = async (body: Readable): Promise<void> => {
    try {
      reservation?.settle(0)
      const piece = await (reservation?.during(next()) ?? next())
      reservation?.settle(piece?.length ?? 0)
      body.push(piece ?? null)
    } catch (error) {
      body.destroy(error instanceof Error ? error : new Error(String(error)))
    }
  }
  return new Readable({
    // Nothing is read ahead.
    highWaterMark: 0,
    read() {
      making = make(this)
    },
    destroy(error, done) {
      making.then(close).then(
        () => done(error),
        (failure: Error) => done(error ?? failure),
      )
    },
  })
}

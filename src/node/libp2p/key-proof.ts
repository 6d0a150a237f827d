// Lets a node with an empty disk recognize members whose keys were replaced, in a cluster that is configured
// with a shared secret.
//
// The secret yields only each node's first key. If all other members have new keys, an empty node knows none
// of them. So a member proves on request that it has the secret. The proof is an HMAC of both peer ids, keyed
// by the seed of the member's first key. Noise has authenticated these ids, so the proof is useless to any
// other peer. The proof only lets the empty node ask which cluster exists. It grants no access: members still
// accept only the keys in their configuration (`safety.md`, rules 10 and 15).
//
// A member's hello contains such a proof too, keyed by the receiver's first key. That proof helps a node that
// has lost its disk and then bootstrapped a new cluster by mistake. The node learns that its key belongs to
// an earlier cluster, even though it knows none of that cluster's members.

import { createHmac, timingSafeEqual } from 'node:crypto'
import { raceWithAbort } from '../../runtime/abort.ts'
import type { Hello, PeerResponse } from '../transport.ts'
import { FrameReader, FramingError } from '../wire/framing.ts'
import { decodeGreeting, WireError } from '../wire/wire.ts'
import type { PeerConnection } from './peer-link.ts'
import { sendRequest } from './peer-requests.ts'

/**
 * A node of `cluster.yml`, with the peer key that it gets at its first start. That key derives from the
 * cluster's secret.
 */
export type InitialPeerKey = {
  readonly id: string
  readonly peer: string
  readonly p2p: string
  /** Returns the key's seed. It is a function, so that logging the object cannot reveal the seed. */
  readonly seed: () => Uint8Array
}

export function keyProof(
  { seed }: InitialPeerKey,
  peers: { readonly prover: string; readonly verifier: string },
): Buffer {
  return createHmac('sha256', seed())
    .update(`trivet key proof, format 1: ${peers.prover} ${peers.verifier}`)
    .digest()
}

/**
 * Returns a reader for the stream of a non-member. The reader calls `onResult` once: with the first message
 * if that is a hello with the expected proof, and otherwise with undefined.
 */
export function readHelloWithKeyProof(
  expectedProof: Buffer,
  onResult: (hello: Hello | undefined) => void,
): (chunk: Uint8Array) => void {
  const reader = new FrameReader({ maxMessageBytes: 8_192 })
  let hasResult = false
  const reportResult = (hello: Hello | undefined): void => {
    if (!hasResult) onResult(hello)
    hasResult = true
  }
  const onMessage = (bytes: Buffer): void => {
    const greeting = decodeGreeting(bytes)
    const hello = greeting.type === 'hello' ? greeting.hello : undefined
    const hasValidKeyProof =
      hello?.proof !== undefined && timingSafeEqual(Buffer.from(hello.proof, 'hex'), expectedProof)
    reportResult(hasValidKeyProof ? hello : undefined)
  }
  return (chunk) => {
    try {
      if (!hasResult) reader.push(chunk, { message: onMessage })
    } catch (error) {
      if (!(error instanceof FramingError || error instanceof WireError)) throw error
      reportResult(undefined)
    }
  }
}

/**
 * Asks the peer for its identity, after the peer has sent the expected proof. Rejects if the proof is wrong
 * or missing.
 */
export async function requestAfterProof(
  connection: PeerConnection,
  expectedProof: Buffer,
  signal: AbortSignal,
): Promise<PeerResponse> {
  const { promise, resolve } = Promise.withResolvers<void>()
  let proof = Buffer.alloc(0)
  const onProofBytes = (chunk: Uint8Array): void => {
    if (proof.length < expectedProof.length) proof = Buffer.concat([proof, chunk])
    if (proof.length >= expectedProof.length) resolve()
  }
  await connection.openStream(
    'proof',
    { bytes: onProofBytes, drained: () => undefined, closed: resolve },
    signal,
  )
  await raceWithAbort(promise, signal)
  if (proof.length !== expectedProof.length || !timingSafeEqual(proof, expectedProof))
    throw new Error('The peer did not prove that it has the secret of the cluster.')
  return sendRequest(connection, { type: 'whoAreYou' }, { signal, onBytesReceived: () => undefined })
}

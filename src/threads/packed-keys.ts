// The keys of a wide read as a few byte strings, because the node's thread must decode a message without a pause.

import { asBuffer } from '../runtime/bytes.ts'
import { inPieces, Pacer } from '../service/pieces.ts'

/** Each key follows its length in two bytes. */
export type PackedKeys = { readonly packed: readonly Uint8Array[] }

export async function packKeys(keys: readonly Uint8Array[]): Promise<PackedKeys> {
  const packed: Uint8Array[] = []
  await inPieces(keys, (piece) => {
    const bytes = Buffer.allocUnsafe(piece.reduce((sum, key) => sum + 2 + key.length, 0))
    let at = 0
    for (const key of piece) {
      bytes.set(key, bytes.writeUInt16BE(key.length, at))
      at += 2 + key.length
    }
    packed.push(bytes)
  })
  return { packed }
}

/** The keys are views of the packed bytes. */
export async function unpackKeys({ packed }: PackedKeys): Promise<Uint8Array[]> {
  const keys: Uint8Array[] = []
  const pacer = new Pacer()
  for (const piece of packed) {
    const bytes = asBuffer(piece)
    for (let at = 0; at < bytes.length; ) {
      const end = at + 2 + bytes.readUInt16BE(at)
      keys.push(bytes.subarray(at + 2, end))
      at = end
    }
    if (pacer.isDue) await pacer.pause()
  }
  return keys
}

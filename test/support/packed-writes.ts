// Packs sets and deletes as the manual describes it, without the code of the SDK or the log.

/** A write without a value is a delete. */
export function packWrites(
  writes: readonly (readonly [key: string | Buffer, value?: string | Buffer])[],
): Buffer {
  return Buffer.concat(
    writes.flatMap(([key, value]) => {
      const header = Buffer.alloc(6)
      header.writeUInt16BE(Buffer.byteLength(key))
      header.writeUInt32BE(value === undefined ? 0xffffffff : Buffer.byteLength(value), 2)
      return [header, Buffer.from(key), Buffer.from(value ?? '')]
    }),
  )
}

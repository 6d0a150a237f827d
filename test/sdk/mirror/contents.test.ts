// When a mirror waits for its decoder.

import { expect, it, vi } from 'vitest'
import { type DecodeEntry, MirrorContents } from '../../../src/sdk/mirror/contents.ts'
import { withValueReaders } from '../../../src/sdk/model/entry.ts'

const entry = withValueReaders({ key: 'k', value: Uint8Array.of(49), revision: 1, contentType: 'a/b' })

function decodeWith(decode: DecodeEntry<string>) {
  return new MirrorContents(new Map(), decode, 1000).decodeEntry('k', entry)
}

it('a synchronous decoder needs no promise', () => {
  expect(decodeWith((entry) => entry.text())).toMatchObject({ type: 'set', value: '1' })
})

it('an asynchronous decoder is awaited even if a library has replaced the global Promise', async () => {
  vi.stubGlobal('Promise', class extends Promise<unknown> {})
  const decoded = decodeWith(async (entry) => entry.text())
  vi.unstubAllGlobals()
  expect(await decoded).toMatchObject({ type: 'set', value: '1' })
})

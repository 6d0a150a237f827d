// Tests that a node's key is created once, is readable by no other user, and is never used if its file is
// corrupt.

import { chmod, mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test, vi } from 'vitest'

import {
  firstSeed,
  isPeerId,
  loadPeerKey,
  peerKeyPath,
  peerOfSeed,
  readPeerKey,
  renewPeerKey,
} from '../../../src/node/libp2p/peer-key.ts'

let directory = ''

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'trivet-key-'))
})

afterEach(() => rm(directory, { recursive: true }))

test('creates the peer key once, readable only by its owner, and loads it again', async () => {
  const data = join(directory, 'deep', 'n1')
  const created = await loadPeerKey(data)
  expect(isPeerId(created.peer)).toBe(true)
  expect((await stat(peerKeyPath(data))).mode & 0o777).toBe(0o600)
  expect(await readdir(data)).toEqual(['peer.key'])
  const found = await loadPeerKey(data)
  expect(found.peer).toBe(created.peer)
  expect(found.privateKey.equals(created.privateKey)).toBe(true)
})

test('two concurrent starts agree on one peer key', async () => {
  const keys = await Promise.all([loadPeerKey(directory), loadPeerKey(directory), loadPeerKey(directory)])
  expect(new Set(keys.map(({ peer }) => peer)).size).toBe(1)
  expect(await readdir(directory)).toEqual(['peer.key'])
})

test('removes group access from its own key file, after Kubernetes has granted it', async () => {
  const { peer } = await loadPeerKey(directory)
  const path = peerKeyPath(directory)
  await chmod(path, 0o660)
  expect((await loadPeerKey(directory)).peer).toBe(peer)
  expect((await stat(path)).mode & 0o777).toBe(0o600)
})

test('rejects a key that all users can read, and prints the command that fixes it', async () => {
  await loadPeerKey(directory)
  const path = peerKeyPath(directory)
  await chmod(path, 0o644)
  await expect(loadPeerKey(directory)).rejects.toThrow(
    `The peer key ${path} is open to other users (mode 0644). Run: chmod 600 ${path}`,
  )
})

test('rejects a group-readable key that another user owns, and prints the command that fixes it', async () => {
  await loadPeerKey(directory)
  const path = peerKeyPath(directory)
  await chmod(path, 0o640)
  // Fake a different user id, because only root could change the file's owner.
  using _user = vi.spyOn(process, 'geteuid').mockReturnValue((await stat(path)).uid + 1)
  await expect(loadPeerKey(directory)).rejects.toThrow(
    `The peer key ${path} is open to other users (mode 0640) and has another owner. Run as its owner: chmod 600 ${path}`,
  )
  expect((await stat(path)).mode & 0o777).toBe(0o640)
})

test('rejects a key with any byte corrupted', async () => {
  const { peer } = await loadPeerKey(directory)
  const path = peerKeyPath(directory)
  const whole = await readFile(path)
  for (let at = 0; at < whole.length; at += 3) {
    const corrupted = Buffer.from(whole)
    corrupted[at] = (corrupted[at] ?? 0) ^ 1
    await writeFile(path, corrupted)
    await expect(loadPeerKey(directory)).rejects.toThrow(/is corrupt|another format/)
  }
  for (const text of ['', 'x', whole.subarray(0, -1), `${whole}\n`]) {
    await writeFile(path, text)
    await expect(loadPeerKey(directory)).rejects.toThrow('is corrupt')
  }
  await writeFile(path, whole)
  expect((await loadPeerKey(directory)).peer).toBe(peer)
})

test('rejects a key file in a newer format, and says so', async () => {
  const path = peerKeyPath(directory)
  await writeFile(path, 'trivet peer key, format 2\n', { mode: 0o600 })
  await expect(loadPeerKey(directory)).rejects.toThrow('another format')
})

test('reading a missing key file does not create it', async () => {
  expect(await readPeerKey(peerKeyPath(directory))).toBeUndefined()
  expect(await readdir(directory)).toEqual([])
})

test('accepts only Ed25519 peer ids', async () => {
  expect(isPeerId((await loadPeerKey(directory)).peer)).toBe(true)
  for (const text of ['', '12D3KooW', 'QmYyQSo1c1Ym7orWxLYvCrM2EmxFTANf8wXmmE7DWjhx5N', '../etc']) {
    expect(isPeerId(text)).toBe(false)
  }
})

test("derives a node's initial peer key from the secret, the cluster name and the node id, the same way in every version", async () => {
  const secret = '0123456789abcdef0123456789abcdef'
  const seed = firstSeed(secret, { cluster: 'dev', id: 'n1' })
  const peer = '12D3KooWE9ncj7fKP31JgAh1zHdd1FD1FULAmMWNvbjrTSZVQdun'
  expect(peerOfSeed(seed)).toBe(peer)
  expect((await loadPeerKey(directory, seed)).peer).toBe(peer)
  const others = [
    firstSeed(`${secret}0`, { cluster: 'dev', id: 'n1' }),
    firstSeed(secret, { cluster: 'other', id: 'n1' }),
    firstSeed(secret, { cluster: 'dev', id: 'n2' }),
  ]
  expect(new Set([seed, ...others].map(peerOfSeed)).size).toBe(4)
})

test('loads the random key after a key renewal, instead of deriving the initial key from the cluster secret again', async () => {
  const seed = firstSeed('0123456789abcdef0123456789abcdef', { cluster: 'dev', id: 'n1' })
  const { peer } = await loadPeerKey(directory, seed)
  const renewed = await renewPeerKey(directory)
  expect(renewed.peer).not.toBe(peer)
  expect((await loadPeerKey(directory, seed)).peer).toBe(renewed.peer)
  expect(await readdir(directory)).toEqual(['peer.key'])
})

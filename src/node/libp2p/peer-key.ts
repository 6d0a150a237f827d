// The private key that identifies a node to its peers. It is stored in `<data>/peer.key`, and never leaves
// the node.
//
// The file has three lines of text: its format, the peer id for human readers, and the Ed25519 seed in
// base64url. The peer id derives from the seed, so a corrupt file is always detected.
//
// Each node's first key derives from the cluster's secret, so that all nodes know each other before any has
// started. That key may be used only for the bootstrap. If a node finds its disk empty while its cluster
// exists, it may have voted under that key, so it switches to a random key (`safety.md`, rule 10).

import { createPrivateKey, createPublicKey, hkdfSync, randomBytes } from 'node:crypto'
import { chmod, link, mkdir, open, readFile, rename, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { privateKeyFromRaw } from '@libp2p/crypto/keys'
import type { PrivateKey } from '@libp2p/interface'
import { peerIdFromPrivateKey, peerIdFromString } from '@libp2p/peer-id'
import { hasCode } from '../../store/disk/disk.ts'
import { realDisk } from '../../store/disk/real-disk.ts'

const formatLine = 'trivet peer key, format 1'
const seedBytes = 32

/** The bytes before the seed of an Ed25519 key in PKCS #8 (RFC 8410, section 7). */
const pkcs8Prefix = Buffer.from('302e020100300506032b657004220420', 'hex')

export type PeerKey = {
  /** The peer id: the public key, as text. */
  readonly peer: string
  readonly privateKey: PrivateKey
}

/** The key file can be read, but holds no valid key. */
export class CorruptKeyError extends Error {}

/** The path of the key in a data directory. */
export function peerKeyPath(dataDirectory: string): string {
  return join(dataDirectory, 'peer.key')
}

/** Derives the seed of a node's first key from the cluster's secret, the cluster's name and the node's id. */
export function firstSeed(
  secret: string,
  { cluster, id }: { readonly cluster: string; readonly id: string },
): Uint8Array {
  return new Uint8Array(
    hkdfSync('sha256', secret, cluster, `trivet first peer key, format 1: ${id}`, seedBytes),
  )
}

/** The peer id of the key with this seed. */
export function peerOfSeed(seed: Uint8Array): string {
  return keyFromSeed(seed).peer
}

/**
 * Loads the key of this data directory. If there is none, creates one from `seed` or at random. When the
 * promise resolves, the key is durable and only its owner can read it. It rejects with a message for the
 * operator if the file is corrupt, if all users can read it, or if its group can read it and its mode cannot
 * be changed.
 */
export async function loadPeerKey(dataDirectory: string, seed?: Uint8Array): Promise<PeerKey> {
  const path = peerKeyPath(dataDirectory)
  const existingKey = await readPeerKey(path)
  if (existingKey !== undefined) return existingKey
  const createdDirectory = await mkdir(dataDirectory, { recursive: true, mode: 0o700 })
  await writeNewKey(path, seed ?? randomBytes(seedBytes))
  if (createdDirectory !== undefined) await realDisk.syncDirectory(dirname(dataDirectory))
  const writtenKey = await readPeerKey(path)
  if (writtenKey === undefined) throw new Error(`The peer key ${path} vanished right after it was written.`)
  return writtenKey
}

/** Replaces the key of this data directory by a random one, durably. */
export async function renewPeerKey(dataDirectory: string): Promise<PeerKey> {
  const path = peerKeyPath(dataDirectory)
  const seed = randomBytes(seedBytes)
  const tempPath = await writeTempFile(path, seed)
  await rename(tempPath, path)
  await realDisk.syncDirectory(dataDirectory)
  return keyFromSeed(seed)
}

/** Reads a key file. Undefined if there is no such file. Rejects like `loadPeerKey`. */
export async function readPeerKey(path: string): Promise<PeerKey | undefined> {
  const text = await readText(path)
  if (text === undefined) return undefined
  const lines = text.split('\n')
  const [format, peer, encodedSeed, end] = lines
  if (format?.startsWith('trivet peer key, format ') && format !== formatLine) {
    throw new Error(`The peer key ${path} has another format than this version reads: "${format}".`)
  }
  const seed = Buffer.from(encodedSeed ?? '', 'base64url')
  const isWellFormed = format === formatLine && end === '' && lines.length === 4 && seed.length === seedBytes
  const key = isWellFormed && seed.toString('base64url') === encodedSeed ? keyFromSeed(seed) : undefined
  if (key?.peer !== peer || key === undefined) {
    throw new CorruptKeyError(
      `The peer key ${path} is corrupt. Restore it from a backup, or replace this member under a new key.`,
    )
  }
  return key
}

/** Whether this is the peer id of an Ed25519 key. Every node has one. */
export function isPeerId(text: string): boolean {
  try {
    return peerIdFromString(text).type === 'Ed25519'
  } catch {
    return false
  }
}

/**
 * Builds a key from its seed. OpenSSL derives the public key, because doing that in JavaScript would add 50
 * ms to every start.
 */
export function keyFromSeed(seed: Uint8Array): PeerKey {
  const key = createPrivateKey({ key: Buffer.concat([pkcs8Prefix, seed]), format: 'der', type: 'pkcs8' })
  const { x: publicKeyBase64 = '' } = createPublicKey(key).export({ format: 'jwk' })
  const privateKey = privateKeyFromRaw(Buffer.concat([seed, Buffer.from(publicKeyBase64, 'base64url')]))
  return { peer: peerIdFromPrivateKey(privateKey).toString(), privateKey }
}

async function readText(path: string): Promise<string | undefined> {
  try {
    await makePrivate(path)
    return await readFile(path, 'utf8')
  } catch (error) {
    if (hasCode(error, 'ENOENT')) return undefined
    throw error
  }
}

/**
 * Removes group access from a key file that this user owns. Kubernetes makes a volume's files accessible to
 * the group. The node fixes that itself, because the operator has no shell in a pod that cannot start.
 */
async function makePrivate(path: string): Promise<void> {
  const { mode, uid } = await stat(path)
  if ((mode & 0o077) === 0) return
  const octalMode = (mode & 0o777).toString(8).padStart(4, '0')
  const problemText = `The peer key ${path} is open to other users (mode ${octalMode})`
  // Do not silently fix a key file that all users can access. Kubernetes never sets such a mode, and the
  // operator must learn that anybody could have read the key.
  if ((mode & 0o007) !== 0) throw new Error(`${problemText}. Run: chmod 600 ${path}`)
  if (uid !== process.geteuid?.())
    throw new Error(`${problemText} and has another owner. Run as its owner: chmod 600 ${path}`)
  try {
    await chmod(path, 0o600)
  } catch (cause) {
    throw new Error(`${problemText}, and its mode cannot be changed. Run: chmod 600 ${path}`, { cause })
  }
}

/**
 * Writes and syncs a temporary file, and then hard-links it to `path`, because a link never replaces an
 * existing key.
 */
async function writeNewKey(path: string, seed: Uint8Array): Promise<void> {
  const tempPath = await writeTempFile(path, seed)
  try {
    await link(tempPath, path)
  } catch (error) {
    if (!hasCode(error, 'EEXIST')) throw error
  } finally {
    await rm(tempPath, { force: true })
  }
  await realDisk.syncDirectory(dirname(path))
}

/** Writes the key to a synced temporary file next to `path`, and returns that file's path. */
async function writeTempFile(path: string, seed: Uint8Array): Promise<string> {
  const { peer } = keyFromSeed(seed)
  const tempPath = `${path}.${randomBytes(8).toString('hex')}.new`
  const file = await open(tempPath, 'wx', 0o600)
  try {
    await file.writeFile(`${formatLine}\n${peer}\n${Buffer.from(seed).toString('base64url')}\n`)
    await file.sync()
  } finally {
    await file.close()
  }
  return tempPath
}

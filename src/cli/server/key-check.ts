// Compares the peer key of a data directory with its data and with the configuration.

import { join } from 'node:path'
import type { NodeConfig } from '../../node/config/config-nodes.ts'
import { CorruptKeyError, peerKeyPath, readPeerKey } from '../../node/libp2p/peer-key.ts'
import { plannedIdentity } from '../../node/storage/recovery-plan.ts'
import { shellWord } from '../../protocol/shell-word.ts'
import { realDisk } from '../../store/disk/real-disk.ts'
import { salvageLog } from '../../store/wal/wal-segment.ts'

export type KeyCheck = {
  /** The peer id of the key file; undefined if the file is missing or corrupt. */
  readonly keyPeer: string | undefined
  /** The peer id to which the data belongs; undefined if there is no log with an intact header. */
  readonly dataPeer: string | undefined
  /** Set if the directory has data without the key of that data. It completes "The peer key is …". */
  readonly loss?: 'missing' | 'corrupt' | 'that of another node'
}

/** Reads the key and the log's headers. Rejects for a corrupt key only if the data names no peer id. */
export async function checkKey(data: string): Promise<KeyCheck> {
  const key = await readPeerKey(peerKeyPath(data)).catch((error: unknown) => {
    if (error instanceof CorruptKeyError) return error
    throw error
  })
  const dataPeer =
    (await plannedIdentity({ disk: realDisk, directory: data }))?.peer ??
    (await salvageLog({ disk: realDisk, directory: join(data, 'log'), node: undefined }))?.header.node
  if (key instanceof CorruptKeyError) {
    if (dataPeer === undefined) throw key
    return { keyPeer: undefined, dataPeer, loss: 'corrupt' }
  }
  const peers = { keyPeer: key?.peer, dataPeer }
  if (dataPeer === undefined || dataPeer === key?.peer) return peers
  return { ...peers, loss: key === undefined ? 'missing' : 'that of another node' }
}

/** Rejects with a message for the operator unless the node can start with the key in `data`. */
export async function requireOwnKey(
  { id, http, p2p, peer, firstSeed }: NodeConfig,
  { data, configPath }: { readonly data: string; readonly configPath: string },
): Promise<void> {
  const { keyPeer, dataPeer, loss } = await checkKey(data)
  const canDeriveKey = firstSeed !== undefined && dataPeer === peer
  if (loss !== undefined && !(loss === 'missing' && canDeriveKey)) {
    const wayBack = canDeriveKey
      ? "move the file away, so that the node derives its key from the cluster's secret again"
      : 'put that key back'
    throw new Error(
      `The peer key ${peerKeyPath(data)} is ${loss}, and the data there needs the key of ${dataPeer}: ${wayBack}, ` +
        `or else replace this member if its cluster has a leader, or else run "trivet recover --data ${shellWord(data)}".`,
    )
  }
  // With the cluster's secret, the configuration names no peer id, and a node may start without a key file.
  if (firstSeed !== undefined || keyPeer === peer) return
  if (keyPeer === undefined) {
    throw new Error(
      `There is no peer key in ${data}, but ${configPath} names ${peer} as the peer of ${id}: put its data directory ` +
        `back, or make a key with "trivet keygen --data ${shellWord(data)}", put the peer id it prints into the file of every node, ` +
        `and, if the cluster already exists, start the node and run "trivet member replace ${id} --http ${shellWord(http)} --p2p ${p2p} --peer PEER_ID".`,
    )
  }
  const afterRecovery = ` If trivet recover has made this key, put its peer id into ${configPath}.`
  throw new Error(
    `The key in ${data} is that of peer ${keyPeer}, but ${configPath} says that ${id} is ${peer}. Is this the data ` +
      `directory of another node?${dataPeer === undefined ? '' : afterRecovery}`,
  )
}

// The file `disputed`, which makes a dispute about this node's state outlast a restart (`safety.md`, rule 9).
//
// A dispute belongs to one state directory. So it ends in the same step in which that state is deleted or
// replaced, and a file that is left over does no harm.

import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { MemberId } from '../../raft/types.ts'
import { readSmallFile, removeSmallFile, writeSmallFile } from '../../store/disk/small-file.ts'
import type { Meta } from '../../store/rows/rows.ts'
import type { DataDirectory } from './data-directory.ts'

/** The states of `peers` have differed from this node's state, none of them first after the entry `index`. */
export type Dispute = { readonly index: number; readonly peers: readonly MemberId[] }

/** `copy` is a directory to which the state's own rows were copied, and which is about to take its place. */
type DisputeRecord = Dispute & { readonly directory: string; readonly copy?: string }

/** A state by the name of its directory, with the part of its metadata that stands in for a corrupt file. */
type NamedState = { readonly name: string; readonly meta: Pick<Meta, 'lastApplied' | 'configuration'> }

type Place = Pick<DataDirectory, 'disk' | 'directory'> & { readonly self: MemberId }

/** Returns the ids of the members in the dispute about a stopped node's state, or none. Changes no file. */
export async function readDisputingMembers(place: Place, state: NamedState): Promise<string[]> {
  const record = recordOf(await readSmallFile(place.disk, pathOf(place)), place, state)
  if (record?.directory !== state.name) return []
  const idOf = (peer: MemberId) => state.meta.configuration.members.find((one) => one.peer === peer)?.id
  return [place.self, ...record.peers].map((peer) => idOf(peer) ?? peer).sort()
}

export class DisputeFile {
  readonly #data: DataDirectory & Place
  #record: DisputeRecord | undefined
  /** What the disk has. It is unknown after a failed write, and if the file is corrupt or names a copy. */
  #stored: DisputeRecord | undefined | 'unknown'
  #pendingWrite: Promise<void> | undefined

  constructor(data: DataDirectory & Place) {
    this.#data = data
  }

  /** Resolves when no write is in progress. Never rejects. */
  get idle(): Promise<void> | undefined {
    return this.#pendingWrite
  }

  /**
   * Ends the dispute about a deleted state. Call it before the state is opened, which may create an empty state
   * under the same name.
   */
  async forgetDeletedState(): Promise<void> {
    const { disk, directory } = this.#data
    const record = recordOf(await readSmallFile(disk, pathOf(this.#data)), this.#data, undefined)
    const names = await disk.list(directory)
    if (record !== undefined && !names.some((name) => name === record.directory || name === record.copy))
      await removeSmallFile(disk, pathOf(this.#data))
  }

  /** Loads the file. `state` is the open state, if there is one. Call this only when the directory is locked. */
  async read(state: NamedState | undefined): Promise<void> {
    const content = await readSmallFile(this.#data.disk, pathOf(this.#data))
    this.#record = recordOf(content, this.#data, state)
    this.#stored = isDeepStrictEqual(content, this.#record ?? 'absent') ? this.#record : 'unknown'
  }

  /** Returns the dispute about the state in this directory. */
  get(directory: string | undefined): Dispute | undefined {
    return this.#record?.directory === directory ? this.#record : undefined
  }

  /**
   * Sets or ends the dispute at once, and resolves when the disk has been tried. Never rejects, because a node
   * on a full disk must go on. The next call repeats a failed write.
   */
  async set(directory: string, dispute: Dispute | undefined, copy?: string): Promise<void> {
    this.#record = dispute && { directory, index: dispute.index, peers: dispute.peers, ...(copy && { copy }) }
    if (isDeepStrictEqual(this.#record, this.#stored)) return
    this.#pendingWrite ??= this.#write().finally(() => {
      this.#pendingWrite = undefined
    })
    await this.#pendingWrite
  }

  async #write(): Promise<void> {
    const { disk, onNotice } = this.#data
    const path = pathOf(this.#data)
    try {
      while (!isDeepStrictEqual(this.#record, this.#stored)) {
        const record = this.#record
        await (record === undefined ? removeSmallFile(disk, path) : writeSmallFile(disk, path, record))
        this.#stored = record
      }
    } catch (cause) {
      if (this.#stored !== 'unknown') onNotice(new Error(`${path} could not be written.`, { cause }))
      this.#stored = 'unknown'
    }
  }
}

/** A corrupt file still shows that there was a dispute, so it counts as a dispute with all other members. */
function recordOf(
  content: object | 'absent' | 'corrupt',
  place: Place,
  state: NamedState | undefined,
): DisputeRecord | undefined {
  if (typeof content === 'object') {
    if (state === undefined) return content as DisputeRecord
    const { copy, ...record } = content as DisputeRecord
    return copy === state.name ? { ...record, directory: copy } : record
  }
  if (content === 'absent' || state === undefined) return undefined
  const peers = state.meta.configuration.members.map(({ peer }) => peer).filter((peer) => peer !== place.self)
  return { directory: state.name, index: state.meta.lastApplied, peers }
}

function pathOf({ directory }: Place): string {
  return join(directory, 'disputed')
}

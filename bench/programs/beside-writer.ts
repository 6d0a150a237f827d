// Reads beside a steady writer. A read can wait for a write that the leader has announced to a follower
// (docs/internals/safety.md, rule 40), and these programs show what that costs.

import assert from 'node:assert/strict'
import { each } from './all.ts'
import { catalog, type Program } from './program.ts'

type Role = 'leader' | 'follower'
type Calls = { readonly read: (key: string) => Promise<unknown>; readonly write: () => Promise<unknown> }

const beat = ['work/beat', Buffer.from('1')] as const

/** One caller reads `size` keys in turn. Another one writes without a pause until then. */
async function readBesideWriter(size: number, { read, write }: Calls): Promise<void> {
  let isReading = true
  const reading = each(catalog.slice(0, size), 1, async ([key]) => assert(await read(key))).finally(() => {
    isReading = false
  })
  const keepWriting = async (): Promise<void> => {
    while (isReading) await write()
  }
  await Promise.all([reading, keepWriting()])
}

const program = (reader: Role, writer: Role): Program => ({
  name: `${reader}-reads-${writer}-writes`,
  sizes: { local: 200, near: 100, far: 20, counted: 10 },
  after: () => [beat],
  trivet: (clients, size) =>
    readBesideWriter(size, {
      read: (key) => clients[reader].store.get(key),
      write: () => clients[writer].store.set(...beat),
    }),
  etcd: (clients, size) =>
    readBesideWriter(size, {
      read: (key) => clients[reader].etcd.get(key).buffer(),
      write: () => clients[writer].etcd.put(beat[0]).value(beat[1]).exec(),
    }),
})

export const besideWriterPrograms: readonly Program[] = [
  program('leader', 'leader'),
  program('leader', 'follower'),
  program('follower', 'leader'),
  program('follower', 'follower'),
]

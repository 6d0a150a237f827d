// Tests `trivet backup --data` on real files. `test/system/integration/lost-files` tries it on damaged ones.

import { createReadStream, existsSync, globSync, lstatSync } from 'node:fs'
import { appendFile, cp, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { Level } from 'level'
import { expect, it } from 'vitest'
import { withLevelCopies } from '../../../src/cli/server/level-copies.ts'
import { Storage } from '../../../src/node/storage/storage.ts'
import { decodeRows } from '../../../src/protocol/backup.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { tableFile } from '../../../src/store/leveldb/level-records.ts'
import { decodeBackup } from '../../../src/store/snapshots/backup-format.ts'
import { trivetHere } from '../../support/cli-in-process.ts'
import { temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { contentsOf } from '../../support/directory-contents.ts'
import { batch, bootstrapRecord, entry, set } from '../../support/state-fixtures.ts'

/** Opens a node whose state has one key. Its log has two more, and the last has replaced another entry. */
async function openNode(): Promise<{ data: string; storage: Storage }> {
  const data = await temporaryDirectory()
  const options = { disk: realDisk, directory: data, self: 'peer-1', openLevel, clock: realClock }
  const storage = await Storage.open({
    ...options,
    segmentBytes: 1024 * 1024,
    onNotice: () => {},
    onFailure: () => {},
  })
  await storage.bootstrap({ ...bootstrapRecord, valueBytes: 10_000 })
  for (const [index, term, key] of [
    [1, 1, 'applied'],
    [2, 1, 'logged'],
    [3, 1, 'replaced'],
    [3, 2, 'tail'],
  ] as const) {
    const entries = [{ ...entry(index, [batch([[index, set(key, 'x'.repeat(5000))]])]), term }]
    await storage.logAndState?.wal.append({ hardState: { term, votedFor: undefined }, entries })
    if (index === 1) await storage.logAndState?.machine.apply(entries)
  }
  await storage.logAndState?.machine.flush()
  return { data, storage }
}

/** A copy of an open directory is what a kill leaves. */
async function killedNode(): Promise<string> {
  const { data, storage } = await openNode()
  const copy = await temporaryDirectory()
  await cp(data, copy, { recursive: true })
  await storage.close()
  return copy
}

/** Checks that the command changes no file of the node, and leaves no temporary file. */
async function backUp(data: string) {
  const file = join(await temporaryDirectory(), 'backup')
  const env = { TMPDIR: await temporaryDirectory() }
  const before = contentsOf(data)
  const result = await trivetHere(['backup', file, '--data', data, '--json'], { env })
  expect(contentsOf(data)).toEqual(before)
  expect(await readdir(env.TMPDIR)).toEqual([])
  if (!existsSync(file)) return { ...result, keys: undefined }
  const frames = await Array.fromAsync(decodeBackup(createReadStream(file)))
  const rows = frames.flatMap((frame) => (frame.type === 'rows' ? [...decodeRows(frame.bytes)] : []))
  return { ...result, keys: rows.map(({ row }) => Buffer.from(row.key).toString()) }
}

it('saves the writes that only the log of a killed node has, and says where the backup ends', async () => {
  const { keys, stdout, stderr } = await backUp(await killedNode())
  expect(keys).toEqual(['applied', 'logged', 'tail'])
  expect(JSON.parse(stdout)).toMatchObject({ revision: 3, keys: 3, entry: 3, term: 2 })
  expect(stderr).toMatch(/entry 3 of term 2.*\n.*2 entries that only the log had.*\nAnother member/)
})

it('replays a log that reaches back to the bootstrap if the state is lost', async () => {
  const data = await killedNode()
  await rm(join(data, 'state-0', '000001.values'))
  expect((await backUp(data)).keys).toEqual(['applied', 'logged', 'tail'])
})

it('warns of a lost log, and refuses if the state is corrupt too', async () => {
  const data = await killedNode()
  await rm(join(data, 'log'), { recursive: true })
  expect(await backUp(data)).toMatchObject({
    keys: ['applied'],
    stderr: expect.stringContaining('log is lost'),
  })
  await rm(join(data, 'state-0', '000001.values'))
  expect(await backUp(data)).toMatchObject({
    status: 1,
    keys: undefined,
    stderr: expect.stringContaining('no intact state'),
  })
})

it('refuses a state whose files are intact, but lack a row', async () => {
  const data = await killedNode()
  const level = new Level<Buffer, Buffer>(join(data, 'state-0'), { keyEncoding: 'buffer' })
  for (const key of await level.keys().all()) if (key.includes('applied')) await level.del(key)
  await level.close()
  expect(await backUp(data)).toMatchObject({ status: 1, stderr: expect.stringContaining('no intact state') })
})

it('writes into no unfinished table, whose name LevelDB reuses', async () => {
  const data = await killedNode()
  for (let number = 4; number < 10; number++)
    await appendFile(join(data, 'state-0', tableFile({ number })), 'unfinished')
  expect((await backUp(data)).keys).toEqual(['applied', 'logged', 'tail'])
})

it('links the tables of a MANIFEST that a crash has torn, because copies may not fit', async () => {
  const { data, storage } = await openNode()
  await storage.close()
  const state = join(data, 'state-0')
  for (const path of globSync(join(state, 'MANIFEST-*'))) await appendFile(path, 'torn')
  const parent = await temporaryDirectory()
  await withLevelCopies(parent, async (openCopy) => {
    await (await openCopy(state)).close()
    const tables = globSync(join(parent, '*/*/*.ldb'))
    expect(tables.map((path) => lstatSync(path).isSymbolicLink())).toEqual([true])
  })
})

it('refuses the directory of a running node', async () => {
  const { data, storage } = await openNode()
  const { status, stderr } = await trivet(['backup', 'file', '--data', data]).finally(() => storage.close())
  expect({ status, stderr }).toEqual({ status: 1, stderr: expect.stringContaining(`${data} is in use`) })
})

it('does not take the directory from TRIVET_DATA', async () => {
  const { status, stdout } = await trivet(['backup', '-'], { env: { TRIVET_DATA: await killedNode() } })
  expect({ status, bytes: stdout.length }).toEqual({ status: 1, bytes: 0 })
})

// A node may quarantine its state only with proof of corruption, and must never destroy the last copy. These
// tests use real files, and logs that no longer reach back to the bootstrap.

import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { describeSalvage } from '../../../src/cli/server/recover-losses.ts'
import { readQuarantineRecord } from '../../../src/node/storage/quarantine-record.ts'
import { inspectStoppedNode, recover } from '../../../src/node/storage/recovery.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { readSmallFile, writeSmallFile } from '../../../src/store/disk/small-file.ts'
import { Wal } from '../../../src/store/wal/wal.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { InProcessCluster } from '../../support/in-process-cluster.ts'
import { keepingRowsInLog } from '../../support/state-fixtures.ts'

/** Text that LevelDB cannot compress, so that the test can find it in a file. */
function textOf(name: string, size: number): string {
  return createHash('shake256', { outputLength: size }).update(name).digest('base64').slice(0, size)
}

async function filled(nodes: number, open = openLevel): Promise<InProcessCluster> {
  const cluster = await InProcessCluster.start({ nodes, open })
  for (const age of ['old', 'new']) {
    await cluster.write('n1', 'large', textOf(`${age} large`, 8000))
    await cluster.write('n1', 'small', textOf(`${age} small`, 1500))
    for (const { internals: inside } of cluster.running) await inside?.machine?.flush()
  }
  let n = 0
  await eventually('compacted logs', async () => {
    await cluster.write('n1', `filler-${n++ % 10}`, 'x'.repeat(n < 10 ? 300_000 : 40_000))
    const logs = cluster.running.map(({ id }) =>
      Wal.peek({ disk: realDisk, directory: join(cluster.data(id), 'log') }),
    )
    return (await Promise.all(logs)).every((log) => (log?.base.index ?? 0) > 0) || undefined
  })
  return cluster
}

/** Flips a bit of a value in a file of `state-0`. Returns a function that flips it back. */
async function flip(data: string, value: string, ending: string): Promise<() => Promise<void>> {
  for (const name of (await readdir(join(data, 'state-0'))).filter((one) => one.endsWith(ending))) {
    const path = join(data, 'state-0', name)
    const bytes = await readFile(path)
    const at = bytes.indexOf(textOf(value, 30))
    if (at < 0) continue
    await writeFile(path, bytes.with(at, bytes.readUInt8(at) ^ 1), { flag: 'r+' })
    return () => writeFile(path, bytes, { flag: 'r+' })
  }
  throw new Error(`No ${ending} file has ${value}.`)
}

async function expectWhole(cluster: InProcessCluster, id = 'n1'): Promise<void> {
  await cluster.ready(id)
  expect(await cluster.read(id, 'large')).toBe(textOf('new large', 8000))
  expect(await cluster.read(id, 'small')).toBe(textOf('new small', 1500))
  await cluster.write(id, 'more', 'yes')
  expect(cluster.failures).toEqual([])
}

async function restart(
  cluster: InProcessCluster,
  meanwhile?: (data: string) => Promise<unknown>,
): Promise<void> {
  await cluster.stop('n1')
  await meanwhile?.(cluster.data('n1'))
  await cluster.start('n1')
}

function repairs(cluster: InProcessCluster) {
  return readSmallFile(realDisk, join(cluster.data('n1'), 'repairs.json'))
}

it.concurrent.each([
  ['.values', 'old large'],
  ['.log', 'old small'],
  ['.ldb', 'old small'],
])(
  'a node needs no repair if a bit flips in a value that has already been overwritten: %s file (rule 9)',
  async (ending, value) => {
    await using cluster = await filled(1, (path) => openLevel(path).then(keepingRowsInLog))
    // Restarts the node, because opening LevelDB moves the rows of its log into a table file.
    if (ending === '.ldb') await restart(cluster)
    await restart(cluster, (data) => flip(data, value, ending))
    await expectWhole(cluster)
    await restart(cluster)
    await expectWhole(cluster)
    expect(await repairs(cluster)).toBe('absent')
  },
)

it.concurrent('a node keeps all keys and records no repair if a corrupt LevelDB table affects only overwritten values', async ({
  expect,
}) => {
  await using cluster = await filled(1)
  await restart(cluster)
  await expectWhole(cluster)
  await flip(cluster.data('n1'), 'old small', '.ldb')
  cluster.pass(100_000_000)
  await eventually(() => expect(cluster.said('n1', 'No key is affected')).toHaveLength(1))
  await expectWhole(cluster)
  expect(await repairs(cluster)).toBe('absent')
})

it.concurrent('a node recreates a file of large values that is deleted while the node runs, and loses no key', async () => {
  await using cluster = await filled(1)
  const path = join(cluster.data('n1'), 'state-0', '000001.values')
  await rm(path)
  await eventually(() => expect(existsSync(path)).toBe(true))
  await rm(path)
  await restart(cluster)
  await expectWhole(cluster)
  expect(await repairs(cluster)).toMatchObject({ repairs: [{ what: 'values' }, { what: 'values' }] })
})

it.concurrent('a node reuses a database that an older release wrongly set aside as corrupt, but not one that had diverged from the majority (rule 9)', async () => {
  await using cluster = await filled(1)
  const quarantine = (reason: string) => async (data: string) => {
    const why = `The state on this disk is damaged: ${reason}.`
    await writeSmallFile(realDisk, join(data, 'stateless'), { directory: 'state-0', why })
    await writeSmallFile(realDisk, join(data, 'repairs.json'), {
      repairs: [{ at: new Date().toISOString(), what: 'state', why }],
    })
  }
  await restart(cluster, quarantine('000001.values is missing'))
  await expectWhole(cluster)
  expect(await repairs(cluster)).toEqual({ repairs: [] })

  await restart(cluster, quarantine('its digest at entry 1024 is not that of a majority'))
  expect(cluster.node('n1').internals?.machine).toBeUndefined()
  await cluster.stop('n1')
  expect(await readQuarantineRecord(cluster.dataDirectory('n1'))).toMatchObject({ evidence: 'diverged' })
  await expect(inspectStoppedNode(cluster.dataDirectory('n1'))).rejects.toThrow('not that of a majority')
})

it.concurrent('if every node has set its database aside as corrupt, the cluster recovers once one database passes a new check (rule 9)', async ({
  expect,
}) => {
  await using cluster = await filled(3)
  const ids = ['n1', 'n2', 'n3']
  const undo = await Promise.all(ids.map((id) => flip(cluster.data(id), 'new large', '.values')))
  await Promise.allSettled(cluster.running.map(({ internals: inside }) => inside?.machine?.verifyRows()))
  for (const id of ids)
    await eventually(() => expect(cluster.said(id, 'the state is corrupt')).toHaveLength(1))
  await undo[1]?.()
  for (const id of ids) await expectWhole(cluster, id)
  expect(ids.filter((id) => cluster.said(id, 'passes its check now').length > 0)).toEqual(['n2'])
})

it.concurrent('a node stops using its database after a bit flips on disk, and uses the database again once the bit is flipped back', async () => {
  await using cluster = await filled(1)
  await restart(cluster)
  await cluster.stop('n1')
  const undo = await flip(cluster.data('n1'), 'new small', '.ldb')
  await cluster.start('n1')
  expect(await readQuarantineRecord(cluster.dataDirectory('n1'))).toMatchObject({ evidence: 'confirmed' })
  await undo()
  await expectWhole(cluster)
  expect(await readQuarantineRecord(cluster.dataDirectory('n1'))).toBeUndefined()
})

it.concurrent.each(['sound', 'lost'])(
  'trivet recover --salvage keeps every readable key and lists the unreadable keys, with or without the log: %s',
  async (log) => {
    await using cluster = await filled(1)
    await restart(cluster, (data) => flip(data, 'new large', '.values'))
    await cluster.stop('n1')
    const place = cluster.dataDirectory('n1')
    if (log === 'lost') await rm(join(place.directory, 'log'), { recursive: true })
    await expect(inspectStoppedNode(place)).rejects.toThrow('--salvage')
    const findings = await inspectStoppedNode(place, { salvage: true })
    const lines = findings.salvage === undefined ? [] : describeSalvage(findings.salvage)
    expect(lines.filter((line) => line.startsWith(' '))).toEqual([
      '  unreadable  key "large" of store default',
    ])
    await recover(place, findings)
    await cluster.start('n1')
    await cluster.ready('n1')
    expect(await cluster.read('n1', 'large')).toBeUndefined()
    await cluster.write('n1', 'large', textOf('new large', 8000))
    await expectWhole(cluster)
    expect(await readdir(place.directory)).toContain('state.before-recovery-1')
  },
)

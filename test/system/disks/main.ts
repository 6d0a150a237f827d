// `npm run test:disks -- [CASE...]`: runs node processes on real file systems, one for each node. It needs root,
// xfsprogs and btrfs-progs. The npm script gives it its own mounts, so that none outlives the run.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { globSync } from 'node:fs'
import { mkdtemp, readFile, rm, truncate, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { ignoreMissing } from '../../../src/store/disk/disk.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { clientOf, createProcessCluster, type ProcessCluster } from '../../support/process-cluster.ts'
import { type FileSystem, run, Volume } from './volume.ts'

type Rig = {
  readonly cluster: ProcessCluster
  readonly volumes: readonly Volume[]
  /** The numbers of the acknowledged keys. */
  readonly acknowledged: number[]
  nextKey: number
}

const sizes = [30, 200, 900, 1500, 5000, 60_000]

/** Small and large values alternate, because they go to different files. */
function valueOfKey(key: number): Buffer {
  const outputLength = key % 10 === 0 ? 2 ** 20 : sizes[key % sizes.length]
  return createHash('shake128', { outputLength }).update(String(key)).digest()
}

async function onVolumes(
  type: FileSystem,
  nodes: number,
  test: (rig: Rig) => Promise<void>,
): Promise<number> {
  await using stack = new AsyncDisposableStack()
  const directory = await mkdtemp(join(tmpdir(), 'trivet-disks-'))
  stack.defer(() => rm(directory, { recursive: true }))
  const images = join(directory, 'images')
  stack.use(await Volume.create({ type: 'xfs', image: `${images}.img`, path: images, mebibytes: 8192 }))
  const cluster = stack.use(
    await createProcessCluster({ nodes, threads: 2, settings: { stores: { default: { history: '1h' } } } }),
  )
  const volumes: Volume[] = []
  for (const id of cluster.ids) {
    const path = cluster.node(id).data
    volumes.push(stack.use(await Volume.create({ type, image: join(images, id), path, mebibytes: 1200 })))
    await cluster.ensurePeerKey(id)
  }
  stack.defer(() => cluster.kill(...cluster.ids))
  await cluster.writeConfiguration()
  const rig: Rig = { cluster, volumes, acknowledged: [], nextKey: 0 }
  await startAndCheck(rig)
  await test(rig)
  return rig.acknowledged.length
}

/** Writes until `count` more keys are acknowledged, and goes on writing during `fault`. */
async function write(rig: Rig, count: number, fault?: () => Promise<void>): Promise<void> {
  await using client = clientOf(rig.cluster, { timeout: 3000 })
  const goal = rig.acknowledged.length + count
  let isDone = false
  const writers = Array.from({ length: 16 }, async () => {
    while (!isDone) {
      const key = rig.nextKey++
      try {
        await client.store('default').set(String(key), valueOfKey(key))
        rig.acknowledged.push(key)
      } catch (error) {
        if (!(error instanceof TrivetError)) throw error
      }
    }
  })
  try {
    await eventually('the writes', () => rig.acknowledged.length >= goal || undefined, 300)
    await fault?.()
  } finally {
    isDone = true
    await Promise.all(writers)
  }
}

/** Starts all nodes. Each must have every acknowledged key, and must not have needed a repair for that. */
async function startAndCheck({ cluster, acknowledged }: Rig): Promise<void> {
  for (const id of cluster.ids) cluster.start(id)
  await cluster.ready(cluster.ids, 120)
  for (const id of cluster.ids) {
    await using client = clientOf(cluster, { endpoints: [cluster.url(id)], timeout: 60_000 })
    const keys = acknowledged.values()
    const readers = Array.from({ length: 32 }, async () => {
      for (const key of keys) {
        const entry = await client.store('default').getEntry(String(key))
        assert(entry && valueOfKey(key).equals(entry.value), `${id} has lost the key ${key}`)
      }
    })
    await Promise.all(readers)
    assert.equal(
      await readFile(join(cluster.node(id).data, 'repairs.json'), 'utf8').catch(ignoreMissing),
      undefined,
    )
  }
}

async function stop(cluster: ProcessCluster): Promise<void> {
  const stopping = cluster.stop('n1')
  await eventually(() =>
    assert.equal(cluster.state('n1'), 'down', `The node has not ended:\n${cluster.output('n1')}`),
  )
  await stopping
}

async function losePower(rig: Rig): Promise<void> {
  const { cluster, volumes } = rig
  for (const count of [100, 400, 1000]) {
    await write(rig, count, async () => {
      await cluster.kill(...cluster.ids)
      await Promise.all(
        volumes.map(async (volume) => {
          const unsynced = join(volume.path, 'unsynced')
          await writeFile(unsynced, 'lost')
          await volume.losePower()
          assert.notEqual(
            await readFile(unsynced, 'utf8').catch(ignoreMissing),
            'lost',
            'The power loss has dropped nothing.',
          )
          await rm(unsynced, { force: true })
        }),
      )
    })
    await startAndCheck(rig)
  }
}

/** A cleaner runs on a full disk: twice under a node that is then killed, and once after a stop. */
async function cleanFullDisk(rig: Rig): Promise<void> {
  const {
    cluster,
    volumes: [volume = assert.fail()],
  } = rig
  const logs = () => globSync(join(volume.path, '**/*.log'))
  await write(rig, 1200)
  for (const [clean, isStopped] of [
    [rm, false],
    [truncate, false],
    [rm, true],
  ] as const) {
    await write(rig, 50)
    const free = await volume.fill()
    if (isStopped) await stop(cluster)
    for (const path of logs()) await clean(path)
    if (!isStopped)
      await eventually(() => assert.match(cluster.output('n1'), /has saved that data/), { seconds: 60 })
    await cluster.kill('n1')
    await free()
    await run('sync', '--file-system', volume.path)
    await startAndCheck(rig)
  }
}

async function stopOnDeadDisk(rig: Rig): Promise<void> {
  const {
    cluster,
    volumes: [volume = assert.fail()],
  } = rig
  await write(rig, 200)
  await volume.shutDown()
  await stop(cluster)
  await volume.losePower()
  await startAndCheck(rig)
}

const cases: Readonly<Record<string, () => Promise<number>>> = {
  'power-loss-xfs': () => onVolumes('xfs', 3, losePower),
  'power-loss-btrfs': () => onVolumes('btrfs', 3, losePower),
  'power-loss-ext4': () => onVolumes('ext4', 3, losePower),
  'cleaner-xfs': () => onVolumes('xfs', 1, cleanFullDisk),
  'cleaner-ext4': () => onVolumes('ext4', 1, cleanFullDisk),
  'dead-disk': () => onVolumes('xfs', 1, stopOnDeadDisk),
}

for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(cases)) {
  const play = cases[name]
  if (play === undefined)
    throw new Error(`There is no case ${name}: choose from ${Object.keys(cases).join(', ')}.`)
  process.stdout.write(`${name}: none of ${await play()} acknowledged writes is lost\n`)
}

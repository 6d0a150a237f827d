// Tests `trivet recover` with real storage and real processes: what it refuses, what it prints, and what it
// changes in a directory.

import { chmod, chown, readdir, readFile, rm, stat, truncate, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { loadPeerKey, peerKeyPath, renewPeerKey } from '../../../src/node/libp2p/peer-key.ts'
import { writePlan } from '../../../src/node/storage/recovery-plan.ts'
import { Storage } from '../../../src/node/storage/storage.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { type Finished, temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { freePorts } from '../../support/ports.ts'
import { bootstrapRecord } from '../../support/wal-fixtures.ts'

function open(data: string, self: string): Promise<Storage> {
  const quiet = { onNotice: () => {}, onFailure: () => {} }
  return Storage.open({ disk: realDisk, directory: data, self, openLevel, clock: realClock, ...quiet })
}

/**
 * Creates the data directory of n1, one of three members, which was stopped with three log entries. `http`
 * has the addresses of the other two members.
 */
async function stoppedNodeDirectory(
  http: readonly [string, string],
): Promise<{ data: string; peer: string }> {
  const data = await temporaryDirectory()
  const { peer } = await loadPeerKey(data)
  const members = bootstrapRecord.configuration.members.map((member, at) =>
    at === 0 ? { ...member, peer } : { ...member, http: http[at - 1] ?? '' },
  )
  const storage = await open(data, peer)
  await storage.bootstrap({ ...bootstrapRecord, configuration: { members } })
  await storage.finishBootstrap()
  const entries = [1, 2, 3].map((index) => ({ type: 'noop', index, term: 2 }) as const)
  await storage.logAndState?.wal.append({ hardState: { term: 2, votedFor: peer }, entries })
  await storage.close()
  return { data, peer }
}

async function unreachableAddresses(): Promise<readonly [string, string]> {
  return [`http://127.0.0.1:${await freePorts(1)}`, `http://127.0.0.1:${await freePorts(1)}`]
}

function recover(data: string, ...flags: readonly string[]): Promise<Finished> {
  return trivet(['recover', '--data', data, ...flags])
}

/**
 * Runs a recovery that must be refused, and returns the message, which must appear only on standard error.
 */
async function refusalOf(data: string): Promise<string> {
  const { status, stderr, stdout } = await recover(data, '--force')
  expect({ status, stdout: stdout.toString() }).toEqual({ status: 1, stdout: '' })
  expect(stderr.trim()).not.toContain('\n')
  return stderr
}

describe('trivet recover', () => {
  it("closes each new directory to other users, like a node, but leaves the group and the operator's directory alone", async () => {
    const umask = process.umask(0o002)
    onTestFinished(() => void process.umask(umask))
    const { data } = await stoppedNodeDirectory(await unreachableAddresses())
    await chmod(data, 0o755)
    expect(await recover(data, '--force')).toMatchObject({ status: 0 })
    const level = await openLevel(join(data, 'made-by-leveldb'))
    onTestFinished(() => level.close())
    await level.createCheckpoint()
    const entries = await readdir(data, { recursive: true, withFileTypes: true })
    const directories = entries.filter((entry) => entry.isDirectory())
    expect(directories.map(({ name }) => name)).toEqual(expect.arrayContaining(['lock', 'log', 'state-0']))
    const modeOf = async (path: string) => ((await stat(path)).mode & 0o777).toString(8)
    for (const { parentPath, name } of directories)
      expect(await modeOf(join(parentPath, name)), name).toBe('770')
    expect(await modeOf(data)).toBe('755')
  })

  it.each([
    ['has no symbolic links', 'symlink', 'EPERM'],
    ['is full', 'copyFile', 'ENOSPC'],
  ])('inspects a node whose disk %s', async (_, syscall, code) => {
    const { data } = await stoppedNodeDirectory(await unreachableAddresses())
    const faultyDisk = `
      import fs from 'node:fs/promises'
      import { syncBuiltinESMExports } from 'node:module'
      const call = fs.${syscall}
      const error = Object.assign(new Error(), ${JSON.stringify({ syscall, code })})
      fs.${syscall} = (from, to) => to.startsWith(${JSON.stringify(data)}) ? Promise.reject(error) : call(from, to)
      syncBuiltinESMExports()`
    const env = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(faultyDisk)}` }
    const { stdout } = await trivet(['recover', '--data', data], { env })
    expect(stdout.toString()).toContain('up to entry 3 of term 2')
  })

  it('without --force, only prints the state of the node and which writes a recovery could lose', async () => {
    const http = await unreachableAddresses()
    const { data, peer } = await stoppedNodeDirectory(http)
    const before = await readdir(data)
    const { status, stdout, stderr } = await recover(data)
    expect({ status, stderr }).toEqual({ status: 1, stderr: '' })
    expect(stdout.toString().split('\n').slice(0, 10)).toEqual([
      `n1 of cluster test, id ${bootstrapRecord.clusterId}:`,
      '  log      intact, up to entry 3 of term 2; the last term it knows is 2',
      '  state    up to entry 0 of term 0, revision 0',
      '  member   n1, voter, http://n1:7001: this node',
      `  member   n2, voter, ${http[0]}: down`,
      `  member   n3, voter, ${http[1]}: down`,
      '',
      'Any writes acknowledged after entry 3 are lost.',
      '3 entries before that may not have been acknowledged, and will take effect.',
      'It would be the only voter of a new cluster with a new id, with the stores, keys, tokens and sessions that it has.',
    ])
    expect(stdout.toString()).toContain(`$ trivet recover --data ${data} --force\n`)
    expect(await readdir(data)).toEqual(before)
    const storage = await open(data, peer)
    expect(storage.bootstrapState).toMatchObject({
      bootstrapRecord: { clusterId: bootstrapRecord.clusterId },
    })
    await storage.close()
  })

  it('trivet recover --force makes the node the only voter of a new cluster, and prints the next steps', async () => {
    const { data, peer } = await stoppedNodeDirectory(await unreachableAddresses())
    const { status, stdout, stderr } = await recover(data, '--force')
    expect({ status, stderr }).toEqual({ status: 0, stderr: '' })
    expect(stdout.toString()).toMatch(
      /n1 begins cluster [0-9a-f]{32} with everything up to entry 3, and rejects the members of 0123456789abcdef.*\nRevisions jump to \d{13,15} /,
    )
    expect(stdout.toString()).toContain('$ trivet member add n2 ')
    const storage = await open(data, peer)
    expect(storage.logAndState?.wal.base.configuration.members.map(({ id }) => id)).toEqual(['n1'])
    expect(storage.logAndState?.machine.clusterId).not.toBe(bootstrapRecord.clusterId)
    expect(storage.logAndState?.machine.catalog.store('default')).toBeDefined()
    await storage.close()
    const again = await recover(data, '--force')
    expect(again).toMatchObject({ status: 1 })
    expect(again.stderr).toContain('n1 is the only voter of its cluster and needs nobody else')
  })

  it("leaves only files of the node's user, even if root runs it", async () => {
    const { data } = await stoppedNodeDirectory(await unreachableAddresses())
    const paths = async () =>
      ['', ...(await readdir(data, { recursive: true }))].map((name) => join(data, name))
    if (process.getuid?.() === 0) for (const path of await paths()) await chown(path, 65_534, 65_534)
    expect(await recover(data, '--force')).toMatchObject({ status: 0 })
    const owners = await Promise.all((await paths()).map(async (path) => (await stat(path)).uid))
    expect(new Set(owners).size).toBe(1)
  })

  it('refuses a path that is not the directory of a stopped node', async () => {
    const empty = await temporaryDirectory()
    expect(await refusalOf(join(empty, 'gone'))).toMatch(/^There is no directory .*gone\.$/m)
    expect(await refusalOf(empty)).toMatch(/^There is no peer key in/)
    await loadPeerKey(empty)
    expect(await refusalOf(empty)).toMatch(/holds neither a log nor a state\. Name the data directory of one/)
    expect(await readdir(empty)).toEqual(['peer.key'])

    expect((await trivet(['recover'])).status).toBe(2)
  })

  it('refuses a data directory that a running node uses, with or without its peer key', async () => {
    const { data, peer } = await stoppedNodeDirectory(await unreachableAddresses())
    const running = await open(data, peer)
    expect(await refusalOf(data)).toMatch(/ is in use by another process: stop that one first\.$/m)
    await writeFile(join(data, 'trivet.pid'), `${process.pid}\n`)
    expect(await refusalOf(data)).toContain(`${data} is in use by another process (${process.pid}): stop`)
    await rm(join(data, 'peer.key'))
    expect(await refusalOf(data)).toContain('is in use by another process')
    expect(await readdir(data)).not.toContain('peer.key')
    await running.close()
    // A pid file that is left over after a kill does not mean that a node is running.
    expect(await recover(data, '--force')).toMatchObject({ status: 0, stderr: '' })
  })

  it.each([
    { loss: 'corrupt', flags: ['--salvage'], spoil: (data: string) => truncate(peerKeyPath(data), 40) },
    { loss: 'that of another node', flags: [], spoil: renewPeerKey },
  ])('makes a new peer key, and keeps the old file, if the key is $loss', async ({ loss, flags, spoil }) => {
    const { data } = await stoppedNodeDirectory(await unreachableAddresses())
    await spoil(data)
    const wrongKey = await readFile(peerKeyPath(data), 'utf8')
    const dryRun = (await recover(data, ...flags)).stdout.toString()
    expect(dryRun).toContain(`  key      ${loss}.`)
    expect(dryRun).toContain('n1 cannot start without its peer key')
    expect(await readFile(peerKeyPath(data), 'utf8')).toBe(wrongKey)

    const { stdout } = await recover(data, '--force', ...flags)
    const { peer } = await loadPeerKey(data)
    expect(stdout.toString()).toContain(`set its peer to ${peer} `)
    expect(wrongKey).not.toContain(peer)
    const kept = (await readdir(data)).filter((name) => name.startsWith('peer.key.'))
    expect(await readFile(join(data, ...kept), 'utf8')).toBe(wrongKey)
    const storage = await open(data, peer)
    expect(storage.logAndState?.machine).toMatchObject({
      lastApplied: 3,
      configuration: { members: [{ id: 'n1', peer }] },
    })
    await storage.close()
  })

  it('finishes an interrupted recovery under a new key, but only with --force', async () => {
    const { data, peer: formerPeer } = await stoppedNodeDirectory(await unreachableAddresses())
    const { peer } = await renewPeerKey(data)
    const members = bootstrapRecord.configuration.members.slice(0, 1).map((member) => ({ ...member, peer }))
    await writePlan(realDisk, data, {
      bootstrapRecord: {
        ...bootstrapRecord,
        clusterId: 'f'.repeat(32),
        configuration: { members },
        bootstrappedAt: Date.now(),
      },
      base: { index: 3, term: 2, directory: 'state-0' },
      term: 3,
      incarnation: 1,
      aside: 'log.before-recovery-1',
      formerPeer,
    })
    expect((await recover(data)).stderr).toContain('add --force to finish it')
    expect((await recover(data, '--force')).stdout.toString()).toContain(`set its peer to ${peer} `)
    expect(await readdir(data)).not.toContain('recovering')
  })

  it('says that a member which is still opening its data may have the latest', async () => {
    const body = JSON.stringify({ progress: { step: 'opening', bytes: 1 } })
    await using server = createServer((_, answer) => answer.writeHead(503).end(body))
    await new Promise<void>((done) => server.listen(0, '127.0.0.1', done))
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
    const { stdout, stderr } = await recover((await stoppedNodeDirectory([url, url])).data)
    expect(`${stdout}${stderr}`).toContain('may have the latest data')
  })

  it('trivet recover refuses to run if another member is ready, or if enough members are running to elect a leader', async () => {
    for (const ready of [true, false]) {
      const server = createServer((_, answer) => answer.writeHead(ready ? 200 : 503).end('{}'))
      await new Promise<void>((done) => server.listen(0, '127.0.0.1', done))
      const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
      const [other] = await unreachableAddresses()
      const { data, peer } = await stoppedNodeDirectory([url, ready ? other : url])
      const { status, stderr } = await recover(data, '--force')
      expect(status).toBe(1)
      expect(stderr).toContain('needs no recovery')
      server.close()
      const storage = await open(data, peer)
      expect(storage.bootstrapState).toMatchObject({
        bootstrapRecord: { clusterId: bootstrapRecord.clusterId },
      })
      await storage.close()
    }
  })
})

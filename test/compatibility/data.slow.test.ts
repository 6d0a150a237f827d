// Opens a data directory of every released version with the current code. It must contain what that version
// reported.
//
// Then the test deletes the state, and lets the node apply the log again. The new state must have the digest
// that the release reported.

import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pino } from 'pino'
import { expect, it, onTestFinished } from 'vitest'
import { createApi } from '../../src/api/server.ts'
import { Libp2pTransport } from '../../src/node/libp2p/libp2p.ts'
import { loadPeerKey } from '../../src/node/libp2p/peer-key.ts'
import { Node } from '../../src/node/node.ts'
import { realClock } from '../../src/runtime/clock.ts'
import { type Client, connect } from '../../src/sdk/index.ts'
import { createService } from '../../src/service/service.ts'
import { openLevel } from '../../src/store/apply/open.ts'
import { realDisk } from '../../src/store/disk/real-disk.ts'
import { checkLevelFiles } from '../../src/store/leveldb/level-files.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { startCluster } from '../../src/testing/index.ts'
import { all } from '../store/history/model-comparison.ts'
import { ask } from '../support/http-client.ts'
import { singleNodeSettings } from '../support/node-settings.ts'
import { changesOf, type Kept, keep, lastValueOf, type Reads, type RecordedAnswers } from './answers.ts'
import { metaOf, unpackDirectory } from './packed-directory.ts'
import { releasesSince } from './versions.ts'

const fixtures = join(import.meta.dirname, 'fixtures')
const fastPolling = { pauseMs: 10 }
const MiB = 1024 * 1024

/** After this many milliseconds, exactly the keys with a TTL of up to half a minute have expired. */
const laterMs = 31_000

type Opened<T> = {
  readonly node: Node
  readonly url: string
  readonly told: T
  /** The node's log lines at the level warning or above. */
  readonly complaints: readonly string[]
}

/**
 * Starts a node on a copy of a released version's data, with its clock set to shortly after that version
 * stopped.
 */
async function open<T extends Reads = RecordedAnswers>(
  name: string,
  prepare?: (data: string) => Promise<void>,
): Promise<Opened<T>> {
  const told = JSON.parse(await readFile(join(fixtures, `${name}.json`), 'utf8')) as T
  const data = await mkdtemp(join(tmpdir(), 'trivet-released-'))
  onTestFinished(() => rm(data, { recursive: true }))
  await unpackDirectory(await readFile(join(fixtures, `${name}.data`)), data)
  await prepare?.(data)

  const behindMs = Date.now() - told.endedAt - laterMs
  const complaints: string[] = []
  const logger = pino({ level: 'warn' }, { write: (line: string) => complaints.push(line) })
  const node = await Node.start(
    singleNodeSettings(told.peer, {
      cluster: 'released',
      stores: [],
      valueBytes: 4 * MiB,
      heartbeatMs: 20,
      electionMs: 100,
    }),
    {
      data,
      disk: realDisk,
      openLevel,
      checkFiles: (directory, how) => checkLevelFiles(realDisk, directory, how),
      transport: new Libp2pTransport({
        key: await loadPeerKey(data),
        listen: '/ip4/127.0.0.1/tcp/0',
        hello: { clusterId: undefined, id: 'n1', incarnation: 0 },
      }),
      environment: {
        random: Math.random,
        eventLoopBusyMs: () => performance.eventLoopUtilization().active,
      },
      // This clock runs periodic work more often, so that the test need not wait a second for it.
      clock: {
        ...realClock,
        wall: () => Date.now() - behindMs,
        every: (ms, run) => realClock.every(Math.min(ms, 50), run),
      },
      freeBytes: async () => 1024 * MiB,
      reserveBytes: MiB,
      logger,
      onFatal: (error) => complaints.push(error.message),
    },
  )
  const api = await createApi({
    service: createService({ node, limits: { keyBytes: 4096, valueBytes: 4 * MiB } }),
    logger,
  })
  onTestFinished(async () => {
    await api.close()
    await node.stop()
  })
  await eventually(() => expect(node.notReadyReasons()).toEqual([]), fastPolling)
  await api.listen({ host: '127.0.0.1', port: 0 })
  return { node, url: api.address.url, told, complaints }
}

/**
 * Matches a response with any `detail`, because an error's message may be reworded. Its code, title and
 * fields must not change.
 */
function withAnyDetail(answer: object): object {
  return JSON.parse(JSON.stringify(answer), (name, value) => (name === 'detail' ? expect.any(String) : value))
}

async function expectAnswers(url: string, kept: readonly Kept[]): Promise<void> {
  for (const { question, answer } of kept) {
    const { answer: today } = await keep(url, question)
    expect(today, `${question.method} ${question.path}`).toMatchObject(withAnyDetail(answer))
  }
}

function expectNoTrouble({ node, complaints }: Opened<Reads>): void {
  // One warning is expected, because a state that an earlier version has written is compacted once.
  const others = complaints.filter((line) => !line.includes('last written by another version'))
  expect(others).toEqual([])
  expect(node.metrics().repairs).toEqual({ log: 0, state: 0 })
}

async function expectWhole(opened: Opened<RecordedAnswers>): Promise<void> {
  const { node, url, told } = opened
  await expectAnswers(url, [...told.reads, ...told.repeats])
  const { path, changes } = told.watched
  expect(await changesOf(url, path, told.admin)).toMatchObject(changes)
  for (const key of told.last) {
    const { text } = await ask(url, 'GET', `/v1/stores/last/keys/${key}`, { token: told.admin })
    expect(text).toBe(lastValueOf(key))
  }

  const due = `/v1/stores/due/watch?from=${told.revision}`
  const expired = async () =>
    (await changesOf(url, due, told.admin)).map(({ type, data }) => ({ type, data }))
  await eventually(
    async () => expect(await expired()).toMatchObject([{ type: 'expire', data: { key: 'key' } }]),
    fastPolling,
  )
  const { json } = await ask(url, 'GET', '/v1/stores/due/keys', { token: told.admin })
  expect(json).toMatchObject({ keys: [{ key: 'touched' }] })
  await eventually(
    () => expect(node.internals?.machine?.garbage.droppedStoreNumbers()).toEqual([]),
    fastPolling,
  )
  expectNoTrouble(opened)
}

const files = await readdir(fixtures)
const released = files.flatMap((file) => /^(.+-(?:stopped|killed))\.data$/.exec(file)?.[1] ?? [])

it.each(released)(
  'a node opens a data directory that an older release wrote, and finds all its data: %s (rule 21)',
  async (name) => {
    const opened = await open(name)
    await expectWhole(opened)
    await using client = connect({ endpoints: [opened.url], token: opened.told.admin, timeout: '30s' })
    await client.updateStore('due', { maxKeys: 1 })
    const store = client.store('due')
    const lease = await client.lease('1h')
    await store.touch('touched', { lease })
    await expect(store.set('new', 'v')).rejects.toMatchObject({ code: 'quota-exceeded' })
    await lease.revoke()
    await store.set('new', 'v')

    await client.updateStore('default', { history: '1h' })
    const old = client.store('default')
    const read = async (at?: number) =>
      (await all(old.entries({ at }))).map(({ value, ...metadata }) => ({
        ...metadata,
        value: Buffer.from(value).toString('hex'),
      }))
    const entries = await read()
    const { revision, deleted } = await old.deleteRange({ all: true })
    expect(deleted).toBeGreaterThan(0)
    expect(await read(revision - 1)).toEqual(entries)
    await expectSecretsJoined(opened, client)
  },
)

/**
 * Checks that the token `overlapping` has two valid secrets. Before 0.4.0, the replaced secret had its own
 * row.
 */
async function expectSecretsJoined({ url, told }: Opened<RecordedAnswers>, admin: Client): Promise<void> {
  const secrets = told.reads.flatMap(({ question: { path, token }, answer }) =>
    path === '/v1/me' && JSON.stringify(answer).includes('overlapping') ? [token] : [],
  )
  const grants = () =>
    Promise.all(secrets.map(async (token) => (await ask(url, 'GET', '/v1/me', { token })).json))
  await admin.updateToken('overlapping', { stores: ['due'], ttl: '90d' })
  const updated = { grants: [{ store: 'due' }] }
  expect(await grants()).toMatchObject([updated, updated])
  await admin.rotateToken('overlapping')
  expect(await grants()).toMatchObject([{ code: 'unauthenticated' }, { code: 'unauthenticated' }])
}

it.each(released)(
  'a node rebuilds the same state from only the log that an older release wrote: %s (rule 21)',
  async (name) => {
    const opened = await open(name, (data) => rm(join(data, 'state-0'), { recursive: true }))
    await expectWhole(opened)
    expect(opened.node.cluster().members).toMatchObject([{ digest: opened.told.digest }])
  },
)

it('a node finishes a range delete that an older release (0.3.0) left unfinished when it was killed (rule 22)', async () => {
  const opened = await open<Reads>('0.3.0-removing', async (data) => {
    expect((await metaOf(join(data, 'state-0')))?.unfinished).toBeDefined()
  })
  await expectAnswers(opened.url, opened.told.reads)
  expectNoTrouble(opened)
})

it.each(
  releasesSince('0.4.0').flatMap((release) => [
    { release, from: 'its state', keepsState: true },
    { release, from: 'its log alone', keepsState: false },
  ]),
)(
  'a node finishes removing deleted keys from disk after an older release was interrupted doing so: $release, from $from (rule 22)',
  async ({ release, keepsState }) => {
    const opened = await open<Reads>(`${release}-removing`, async (data) => {
      const state = join(data, 'state-0')
      expect((await metaOf(state))?.collectedTo).toBeDefined()
      if (!keepsState) await rm(state, { recursive: true })
    })
    // Skips the store's status, because the size of its history grows while the rows are collected.
    const ofKeys = opened.told.reads.filter(({ question }) => question.path !== '/v1/stores/wide')
    await expectAnswers(opened.url, ofKeys)
    await eventually(
      () => expect(opened.node.internals?.machine?.garbage.tombstoneCount).toBe(0),
      fastPolling,
    )
    await expectAnswers(opened.url, opened.told.reads)
    expectNoTrouble(opened)
  },
)

it.each(['0.1.0-first', '0.1.0', ...releasesSince('0.2.0').map((release) => `${release}-history`)])(
  "a restore of an older release's backup restores its tokens, and lists their names in the response: %s",
  async (name) => {
    await using cluster = await startCluster({ nodes: 1 })
    const body = await readFile(join(fixtures, `${name}.backup`))
    const { json } = await ask(cluster.endpoints[0] ?? '', 'POST', '/v1/restore?withAdmins=true', {
      token: cluster.token,
      body,
    })
    const { tokens } = json as { tokens: string[] }
    expect(tokens).toContain('admin')
    for (const token of tokens) await cluster.client().rotateToken(token, { overlap: '1h', ttl: 'none' })
  },
)

it.each(releasesSince('0.2.0'))(
  "a restore of an older release's backup includes the history and the quotas of its stores: %s",
  async (release) => {
    await using cluster = await startCluster({ nodes: 1 })
    const body = await readFile(join(fixtures, `${release}-history.backup`))
    const restored = await ask(cluster.endpoints[0] ?? '', 'POST', '/v1/restore', {
      token: cluster.token,
      body,
    })
    expect(restored.status, restored.text).toBe(200)
    const past = await ask(cluster.endpoints[0] ?? '', 'GET', '/v1/stores/past', { token: cluster.token })
    expect(past.json).toMatchObject({
      history: '30d',
      historyBytes: 1_000_000,
      maxKeys: 4,
      maxBytes: 100_000,
    })
    expect(await cluster.client().store('past').getText('purged')).toBe('second')
  },
)

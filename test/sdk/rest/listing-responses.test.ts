// Compares listings in frames with those in JSON, which nodes up to 0.8.0 send, and damages the frames.

import { expect, it, onTestFinished } from 'vitest'
import { msgpackType } from '../../../src/protocol/rest.ts'
import { encodeFrame, rowFramesType } from '../../../src/protocol/row-frames.ts'
import { connectRemote } from '../../../src/sdk/client.ts'
import { connect, op, type Store, type WatchEvent } from '../../../src/sdk/index.ts'
import type { Fetch } from '../../../src/sdk/transport/exchange.ts'
import { startApiFixture } from '../../api/api-fixture.ts'
import { secrets } from '../../support/bootstrap.ts'

async function snapshotOf(store: Store): Promise<WatchEvent[]> {
  const events: WatchEvent[] = []
  for await (const event of store.watch({ snapshot: true })) {
    if (event.type === 'progress') break
    events.push(event)
  }
  return events
}

it('every listing is the same in frames and in JSON', async () => {
  const { api } = await startApiFixture()
  const typesByForm = { frames: new Set<string | null>(), json: new Set<string | null>() }
  const open = (form: keyof typeof typesByForm) => {
    const fetchInForm: Fetch = async (url, init) => {
      const headers = new Headers(init.headers)
      if (form === 'json') headers.set('Accept', headers.get('Accept')?.replace(rowFramesType, '') ?? '')
      const response = await fetch(url, { ...init, headers })
      if (url.includes('/keys?') || (url.endsWith('/transactions') && headers.get('Accept') !== msgpackType))
        typesByForm[form].add(response.headers.get('Content-Type'))
      return response
    }
    const client = connectRemote(
      { endpoints: [api.address.url], token: secrets.admin, discover: false, fetch: fetchInForm },
      { usesIdempotencyKeysInsteadOfSession: true },
    )
    onTestFinished(() => client.close())
    return client
  }
  const [withFrames, withJson] = [open('frames'), open('json')]
  const store = withFrames.store('default')
  await store.setMany(Array.from({ length: 1000 }, (_, n) => [`many/${n}`, String(n).repeat(20)] as const))
  await store.setMany([
    { key: '\ufeffmark', value: '', ttl: '1h' },
    { key: 'grüße/😀', value: new Uint8Array(50_000).fill(255), contentType: 'image/png' },
    { key: 'leased', value: 'v', lease: (await withFrames.lease('1m')).id },
  ])
  const readAll = async (client: typeof withFrames) => {
    const store = client.store('default')
    const gets = ['\ufeffmark', 'none', 'leased', 'many/7'].map((key) => op.get('default', key))
    await using mirror = await store.mirror()
    const firstPage = await store.list({ limit: 3 })
    const snapshot = await snapshotOf(store)
    return {
      entries: await Array.fromAsync(store.entries()),
      few: await Array.fromAsync(store.entries({ limit: 2, reverse: true })),
      keys: await Array.fromAsync(store.getKeys({ prefix: 'many/', limit: 999 })),
      none: await Array.fromAsync(store.getKeys({ prefix: 'none' })),
      children: await Array.fromAsync(store.children()),
      pages: await Array.fromAsync(store.pages({ delimiter: '/', limit: 3 })),
      lists: [firstPage, await store.list({ limit: 3, cursor: firstPage.cursor })],
      gets: await client
        .transaction()
        .onSuccess(...gets)
        .commit(),
      mirror: [...mirror],
      snapshot,
      lastText: snapshot.findLast((event) => event.type === 'set')?.text(),
    }
  }
  const results = await readAll(withFrames)
  expect(results.snapshot).toHaveLength(1003)
  // Comparing the text is much quicker for the large value.
  const textOf = (data: object) =>
    JSON.stringify(data, (_, part) => (part instanceof Uint8Array ? part.join() : part))
  expect(textOf(results)).toBe(textOf(await readAll(withJson)))
  expect(typesByForm.frames).toEqual(new Set([rowFramesType]))
  expect(typesByForm.json).toEqual(
    new Set(['application/x-ndjson', 'application/json; charset=utf-8', msgpackType]),
  )
})

it("a watch's snapshot comes in small frames, and only to a client that accepts them", async () => {
  const { api, as } = await startApiFixture()
  for (const key of 'abcde') await as('PUT', `/v1/stores/default/keys/${key}`, { body: 'v'.repeat(20_000) })
  const eventNames = async (accept: string) => {
    const headers = { accept, authorization: `Bearer ${secrets.admin}` }
    const { body } = await fetch(`${api.address.url}/v1/stores/default/watch?snapshot=true&values=true`, {
      headers,
    })
    let text = ''
    for await (const chunk of body ?? []) {
      text += Buffer.from(chunk)
      if (text.includes('event: progress')) break
    }
    return text.match(/(?<=^event: )(set|rows)$/gm)?.join(' ')
  }
  expect(await eventNames('text/event-stream')).toBe('set set set set set')
  expect(await eventNames(`text/event-stream, ${rowFramesType}`)).toBe('rows rows rows')
})

function frameOf(keys: string, fields?: object): Uint8Array {
  const sources = [...keys].map((key) => ({
    key: Buffer.from(key),
    revision: 1,
    contentType: 'a/b',
    value: Buffer.from(key),
  }))
  return encodeFrame(sources, { values: true, epochMsOf: Number, fields })
}

/** Reads from a store whose node responds with `body`. */
async function readFrom<Result>(
  body: Uint8Array | string,
  read: (store: Store) => Promise<Result>,
): Promise<Result> {
  const headers = { 'Content-Type': typeof body === 'string' ? 'text/event-stream' : rowFramesType }
  await using client = connect({
    endpoints: ['http://node.invalid'],
    token: 'secret',
    discover: false,
    fetch: async () => new Response(body as string, { headers }),
  })
  return await read(client.store('default'))
}

function* damaged(body: Uint8Array): Generator<Uint8Array> {
  for (const [at, byte] of body.entries()) yield* [body.subarray(0, at), body.with(at, byte ^ 1)]
}

const listAll = (store: Store) => Array.fromAsync(store.getKeys())
const parts = [frameOf('ab'), frameOf('c'), frameOf('d', { end: true, revision: 1, count: 4 })]

it('a stream fails wherever it is cut or changed, and if a frame is missing or repeated', async () => {
  expect(await readFrom(Buffer.concat(parts), listAll)).toEqual(['a', 'b', 'c', 'd'])
  const wrongParts = [parts.slice(1), [frameOf('ab'), ...parts]].map((frames) => Buffer.concat(frames))
  for (const body of [...damaged(new Uint8Array(Buffer.concat(parts))), ...wrongParts])
    await expect(readFrom(body, listAll)).rejects.toMatchObject({ code: 'deadline-exceeded' })
})

it('a stream fails with the error in its last frame', async () => {
  const body = Buffer.concat([
    frameOf('a'),
    frameOf('', { error: { code: 'unauthenticated', detail: 'gone' } }),
  ])
  await expect(readFrom(body, listAll)).rejects.toMatchObject({ code: 'unauthenticated', detail: 'gone' })
})

it('a page fails wherever it is cut or changed', async () => {
  const page = frameOf('ab', { cursor: 'next', revision: 1 })
  const list = (store: Store) => store.list()
  expect(await readFrom(page, list)).toMatchObject({ entries: [{ key: 'a' }, { key: 'b' }], cursor: 'next' })
  for (const body of damaged(page))
    await expect(readFrom(body, list)).rejects.toMatchObject({ code: 'internal' })
})

it('getMany fails wherever its frame is cut or changed, and if a row is missing', async () => {
  const fields = { succeeded: true, revision: 1 }
  const getMany = (store: Store) => store.getMany(['a', 'b'])
  expect(await readFrom(frameOf('ab', fields), getMany)).toEqual([Uint8Array.of(97), Uint8Array.of(98)])
  for (const body of [...damaged(frameOf('ab', fields)), frameOf('a', fields)])
    await expect(readFrom(body, getMany)).rejects.toMatchObject({ code: 'internal' })
})

it('a snapshot fails wherever its frame is cut or changed', async () => {
  const streamOf = (frame: Uint8Array) =>
    `event: rows\ndata: ${Buffer.from(frame).toString('base64')}\n\nid: 1\nevent: progress\ndata: {}\n\n`
  expect(await readFrom(streamOf(frameOf('ab')), snapshotOf)).toMatchObject([{ key: 'a' }, { key: 'b' }])
  for (const frame of damaged(frameOf('ab')))
    await expect(readFrom(streamOf(frame), snapshotOf)).rejects.toMatchObject({ code: 'internal' })
})

// Tests when a backup, export or restore leaves its node, and when it must stay.

import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { expect, it, onTestFinished } from 'vitest'
import { runTransfer } from '../../../src/cli/client/streamed-requests.ts'
import { eventually } from '../../../src/testing/eventually.ts'

type Handler = (response: ServerResponse) => void

const silent: Handler = () => {}
const whole: Handler = (response) => response.end('whole')
const half: Handler = (response) => response.write('half')
const broken: Handler = (response) => response.write('half', () => response.destroy())
const upload = () => Readable.from([Buffer.from('backup')])

async function startNode(onTransfer: Handler, onHealthCheck: Handler) {
  const transfers: ServerResponse[] = []
  const server = createServer(({ url }, response) => {
    if (url !== '/data') return onHealthCheck(response)
    transfers.push(response)
    onTransfer(response)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, transfers }
}

function start(
  nodes: readonly { url: string }[],
  options: { canRestart: boolean; upload?: typeof upload },
  timeout = '1s',
) {
  const notes: string[] = []
  const result = runTransfer(
    { endpoints: nodes.map(({ url }) => url), token: 'secret', timeout },
    {
      path: '/data',
      receive: (chunks) => text(chunks),
      progress: { note: (note) => notes.push(note) },
      ...options,
    },
  )
  return { result, untilWaiting: () => eventually(() => expect(notes.join()).toContain('still waiting')) }
}

it.each([
  ['is frozen, even into a pipe', silent, false],
  ['freezes halfway', half, true],
  ['dies halfway', broken, true],
])('a download leaves a node that %s', async (_, handler, canRestart) => {
  const nodes = [await startNode(handler, silent), await startNode(whole, whole)]
  expect(await start(nodes, { canRestart }).result).toBe('whole')
})

it('a download fails if every node keeps breaking it off', async () => {
  const nodes = [await startNode(broken, whole), await startNode(broken, whole)]
  await expect(start(nodes, { canRestart: true }).result).rejects.toThrow('lost during the transfer')
})

it.each([
  ['a pipe has got bytes', whole, false],
  ['no other node is ready', silent, true],
])('a download waits for a frozen node if %s', async (_, otherHealth, canRestart) => {
  const frozen = await startNode(half, silent)
  const { result, untilWaiting } = start([frozen, await startNode(whole, otherHealth)], { canRestart })
  await untilWaiting()
  frozen.transfers[0]?.end(' and the rest')
  expect(await result).toBe('half and the rest')
})

it('a download stays at a slow node that is alive', async () => {
  let checks = 0
  const slow = await startNode(silent, (response) => {
    response.end()
    if (++checks === 2) slow.transfers[0]?.end('late')
  })
  expect(await start([slow, await startNode(whole, whole)], { canRestart: true }, '6s').result).toBe('late')
})

it('an upload sends nothing to a frozen node', async () => {
  const frozen = await startNode(silent, silent)
  expect(await start([frozen, await startNode(whole, whole)], { canRestart: false, upload }).result).toBe(
    'whole',
  )
  expect(frozen.transfers).toEqual([])
})

it('an upload that has begun never moves', async () => {
  let health = whole
  const first = await startNode(
    () => {
      health = silent
    },
    (response) => health(response),
  )
  const { result, untilWaiting } = start([first, await startNode(whole, whole)], {
    canRestart: false,
    upload,
  })
  await untilWaiting()
  first.transfers[0]?.destroy()
  await expect(result).rejects.toMatchObject({ code: 'outcome-unknown' })
})

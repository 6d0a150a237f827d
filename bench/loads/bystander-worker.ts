// Writes, reads and lists a small store again and again from the message `start` until `stop`, and then reports the longest waits.
//
// It has a thread of its own, so that the large requests of the benchmark do not delay it.

import { setTimeout as delay } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'

/** In milliseconds. */
export type Waits = Record<'write' | 'read' | 'listing', number>

/** `urls` are those of the store's keys, one for each node. */
const { urls, token }: { urls: string[]; token: string } = workerData

async function send(url: string, init: RequestInit = {}): Promise<void> {
  const headers = { authorization: `Bearer ${token}`, 'trivet-timeout': '60s' }
  const response = await fetch(url, { ...init, headers })
  const text = await response.text()
  if (!response.ok) throw new Error(`A request of the bystander failed: ${text}`)
}

const write = (url: string) => send(`${url}/key`, { method: 'PUT', body: 'value' })

let isOn = false

async function longest(request: (url: string) => Promise<void>, pauseMs: number): Promise<number> {
  const atNode = async (url: string) => {
    let most = 0
    do {
      const begun = performance.now()
      await request(url)
      most = Math.max(most, performance.now() - begun)
      await delay(pauseMs * urls.length)
    } while (isOn)
    return most
  }
  return Math.max(...(await Promise.all(urls.map(atNode))))
}

async function measure(): Promise<Waits> {
  const [written, read, listing] = await Promise.all([
    longest(write, 10),
    longest((url) => send(`${url}/key`), 10),
    longest(send, 100),
  ])
  return { write: written, read, listing }
}

for (const url of urls) await write(url)
parentPort?.on('message', async (message: 'start' | 'stop') => {
  isOn = message === 'start'
  if (isOn) parentPort?.postMessage(await measure())
})
parentPort?.postMessage('ready')

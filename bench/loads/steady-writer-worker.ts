// Writes one key again and again from the message `start` until `stop`, and then reports the longest wait in milliseconds.
//
// It has a thread of its own, so that the large requests of the benchmark do not delay it.

import { setTimeout as delay } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'

const { url, token }: { url: string; token: string } = workerData

async function write(): Promise<void> {
  const headers = { authorization: `Bearer ${token}`, 'trivet-timeout': '60s' }
  const response = await fetch(url, { method: 'PUT', headers, body: 'value' })
  const text = await response.text()
  if (!response.ok) throw new Error(`A write of another store failed: ${text}`)
}

async function writeWhile(goesOn: () => boolean): Promise<number> {
  let longest = 0
  do {
    const begun = performance.now()
    await write()
    longest = Math.max(longest, performance.now() - begun)
    await delay(10)
  } while (goesOn())
  return longest
}

await write()
let isWriting = false
parentPort?.on('message', async (message: 'start' | 'stop') => {
  isWriting = message === 'start'
  if (isWriting) parentPort?.postMessage(await writeWhile(() => isWriting))
})
parentPort?.postMessage('ready')

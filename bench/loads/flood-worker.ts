// Sends the PUTs of `bench/flood.ts` to one node. One process for all nodes would run out of file descriptors.

import { type Loop, runLoop, sendTo } from './flood-client.ts'

/** `request` is the text of a PUT of `key`, which ends in zeros. Each call puts its number in their place. */
export type FloodJob = {
  readonly url: string
  readonly request: string
  readonly key: string
  readonly keyEncoding: BufferEncoding
}

const { url, request, key, keyEncoding }: FloodJob = JSON.parse(process.argv[2] ?? '')
const encode = (text: string) => Buffer.from(text).toString(keyEncoding)
const [beforeKey, afterKey] = request.split(encode(key))
const call = sendTo(url, (n) => `${beforeKey}${encode(String(n).padStart(key.length, key))}${afterKey}`)

process.on('message', async (loop: Loop) => process.send?.(await runLoop(loop, call)))
process.on('disconnect', () => process.exit())

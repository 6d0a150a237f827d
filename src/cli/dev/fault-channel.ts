// Carries a request of `trivet fault` to the running `trivet dev`, and its answer back.
//
// `trivet dev` listens on loopback, and writes its port and a new secret to a file that only its user can
// read. A Unix socket would need no secret, but its path may have only about 100 bytes.

import { timingSafeEqual } from 'node:crypto'
import { once } from 'node:events'
import { rm, writeFile } from 'node:fs/promises'
import { Agent, createServer, type IncomingMessage, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { readIfExists } from '../input.ts'
import { newSecret } from '../server/new-files.ts'

export type FaultAnswer = { readonly isDone: boolean; readonly text: string }

export const controlFileName = 'dev.control'
const host = '127.0.0.1'
const statusCodes = { done: 200, wrongSecret: 403, failed: 409 }

/** Serves the requests for the cluster in the directory `data`, until it is disposed. `answer` must not reject. */
export async function serveFaults(
  data: string,
  answer: (line: string) => Promise<FaultAnswer>,
): Promise<AsyncDisposable> {
  const secret = Buffer.from(newSecret())
  const server = createServer(async ({ headers, url = '' }, response) => {
    const givenSecret = Buffer.from(headers.authorization ?? '')
    if (givenSecret.length !== secret.length || !timingSafeEqual(givenSecret, secret)) {
      response.writeHead(statusCodes.wrongSecret).end()
      return
    }
    const { isDone, text } = await answer(new URLSearchParams(url.slice(1)).get('line') ?? '')
    response.writeHead(isDone ? statusCodes.done : statusCodes.failed).end(text)
  })
  await once(server.listen(0, host), 'listening')
  const path = join(data, controlFileName)
  // The file of an earlier run would keep its mode.
  await rm(path, { force: true })
  await writeFile(path, `${(server.address() as AddressInfo).port} ${secret}\n`, { mode: 0o600, flag: 'wx' })
  return {
    [Symbol.asyncDispose]: async () => {
      server.close().closeAllConnections()
      await rm(path, { force: true })
    },
  }
}

/** Resolves with what has happened. Rejects with a message for the user. */
export async function sendFault(data: string, line: string): Promise<string> {
  const notRunning = `No "trivet dev" runs under ${data}, and faults reach no other cluster: start one, or name its directory with --data.`
  const [, port, authorization] =
    /^(\d+) (\S+)\n$/.exec((await readIfExists(join(data, controlFileName))) ?? '') ?? []
  if (authorization === undefined) throw new Error(notRunning)
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const path = `/?${new URLSearchParams({ line })}`
    // The global agent might use a proxy.
    request({ method: 'POST', host, port, path, headers: { authorization }, agent: new Agent() }, resolve)
      .on('error', (cause) => reject(new Error(notRunning, { cause })))
      .end()
  })
  const answer = await text(response)
  if (response.statusCode === statusCodes.done) return answer
  throw new Error(response.statusCode === statusCodes.failed ? answer : notRunning)
}

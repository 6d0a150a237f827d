// The SDK behind a front end with HTTP/2. The scenarios are in `http2-application.ts`.

import { beforeAll, expect, it } from 'vitest'
import { fakeStore } from '../../support/fake-cluster.ts'
import type { ScenarioName } from './http2-application.ts'
import { runHttp2Application } from './http2-front-end.ts'

const titles: Record<ScenarioName, string> = {
  close: 'closing a client closes its connection, and the program lives on',
  waitingRequest: "the application's request that waits for a connection survives when the SDK closes one",
  refusal: 'a write is retried after a 503, and the program lives on',
  silence: 'calls and a watch leave a silent connection, and an increment counts once',
  slowResponse: 'a response that takes 4 s is not cut off when other calls abort or time out',
  slowUpload: 'an upload of 1 MiB on a slow link is not cut off when the calls behind it time out',
  stalledListing: 'a listing at a stalled node is not cut off when later calls time out',
  liveWatch: 'a connection that delivers events stays open after a call has timed out',
  shared: 'a connection that the application also uses stays open',
  sharedBeforeConnect: 'a connection that the application used before the first client stays open',
  webSocket: 'a connection that carries a WebSocket stays open',
  laterCopy: 'a second copy of the SDK closes a connection that the first copy has opened',
}

const { server } = await fakeStore()
let outcomes: Record<string, string>
beforeAll(async () => {
  outcomes = await runHttp2Application(process.execPath, { url: server.url, token: 'secret' })
}, 60_000)

for (const [name, title] of Object.entries(titles)) it(title, () => expect(outcomes[name]).toBe('passed'))

// The code that runs inside the test's browser page: the bundled SDK, and the scenarios that every store
// implementation must pass.

import { connect } from '../../../src/sdk/index.ts'
import { cancellationOf, createFetchExchange, type Fetch } from '../../../src/sdk/transport/exchange.ts'
import { scenarios } from '../../sdk/scenarios/scenarios.ts'

export type Asked = {
  readonly endpoints: readonly string[]
  readonly token: string
  /** The name of the scenario to run. */
  readonly name: string
}

/** Runs one scenario, and rejects if it fails. */
async function run({ endpoints, token, name }: Asked): Promise<void> {
  const scenario = scenarios[name]
  if (scenario === undefined) throw new Error(`there is no scenario ${name}`)
  await using client = connect({ endpoints, token, timeout: '15s' })
  await using another = connect({ endpoints: endpoints.toReversed(), token, timeout: '15s' })
  const store = await client.open('default')
  const other = await another.open('default')
  await store.deleteRange({ all: true })
  await scenario({
    store,
    other,
    transaction: () => client.transaction(),
    transact: (body) => client.transact(body),
  })
}

/** Mirrors the key `tabs`, and shows its value as the title of the page. */
async function follow({ endpoints, token }: Omit<Asked, 'name'>): Promise<void> {
  const mirror = await connect({ endpoints, token, timeout: '15s' })
    .store('default')
    .mirror({ prefix: 'tabs' })
  mirror.subscribe(() =>
    Object.assign(Reflect.get(globalThis, 'document'), { title: mirror.get('')?.text() }),
  )
}

/** Sets the key `tabs` and reads it back. Resolves with the value, or with the error's message. */
async function call(
  { endpoints, token }: Omit<Asked, 'name'>,
  value: string,
  timeout: string,
): Promise<unknown> {
  await using client = connect({ endpoints, token, timeout })
  const store = client.store('default')
  return await store
    .set('tabs', value)
    .then(() => store.getText('tabs'))
    .catch(String)
}

/** Writes one key 20 times. After each write it reads that key, another key and a listing. */
async function repeat({ endpoints, token }: Omit<Asked, 'name'>): Promise<void> {
  await using client = connect({ endpoints, token, timeout: '15s' })
  const store = client.store('default')
  for (let round = 0; round < 20; round++) {
    await store.set('note', `${round}`)
    await store.get(`other/${round}`)
    const [listed] = await Array.fromAsync(store.entries({ prefix: 'note' }))
    if (listed?.text() !== `${round}` || (await store.getText('note')) !== `${round}`)
      throw new Error('A read is stale')
  }
}

/** Runs an example of the manual, whose user has signed in with `jwt`. Resolves with the lines that it logs. */
async function runExample(url: string, jwt: string): Promise<readonly string[]> {
  const lines: string[] = []
  Object.assign(globalThis, { auth: { getIdToken: async () => jwt } })
  Object.assign(console, { log: (line: string) => lines.push(line) })
  await import(url)
  return lines
}

/** Requests a stream as a watch does, and ends it after the first chunk. */
async function endWatch(url: string, send: Fetch = fetch): Promise<void> {
  const { stream } = await createFetchExchange(send)(url, {
    method: 'GET',
    headers: { Accept: 'text/event-stream' },
    body: undefined,
    cancellation: cancellationOf(new AbortController().signal),
    onHeaders: () => {},
    streamsResponse: true,
  })
  const reader = stream?.getReader()
  await reader?.read()
  // Not awaited, because a cancel may wait for the clones of the response.
  void reader?.cancel()
}

/** Ends a watch whose response a logger has cloned, and then lets the site finish. Resolves with the clone's text. */
async function logEndedWatch(): Promise<string | undefined> {
  let clonedText: Promise<string> | undefined
  await endWatch('/logged', async (url, init) => {
    const response = await fetch(url, init)
    clonedText = response.clone().text()
    return response
  })
  await fetch('/finish')
  return await clonedText
}

/** The global functions that the page exposes to the test. */
export type PageGlobals = {
  readonly follow: typeof follow
  readonly call: typeof call
  readonly repeat: typeof repeat
}

Object.assign(globalThis, { run, follow, call, repeat, runExample, endWatch, logEndedWatch })

/** The part of a web worker's global object that this file uses. Node's types do not declare it. */
type WorkerScope = {
  onmessage: (event: { readonly data: Asked }) => void
  postMessage: (outcome: string) => void
}

// In a worker, the test sends requests as messages.
if (!('document' in globalThis)) {
  const scope = globalThis as unknown as WorkerScope
  scope.onmessage = ({ data }) => {
    run(data).then(
      () => scope.postMessage('done'),
      (error: unknown) => scope.postMessage(String(error)),
    )
  }
}

// The write load of a case: one writer by plain HTTP, which never retries, and one by the SDK with its defaults. Both go through a Service.

import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Client, connect, TrivetError } from '../../src/sdk/index.ts'
import { say, until } from './commands.ts'

type Writer = {
  readonly name: string
  /** The keys whose writes were acknowledged. */
  readonly keys: string[]
  readonly errors: Record<string, number>
  longestGapMs: number
}

/** Each writer sends up to ten writes a second. */
const pauseMs = 100

const largeValue = new Uint8Array(1024 * 1024)

export class Load {
  readonly #url: string
  readonly #token: string
  readonly #client: Client
  readonly #prefix = `load/${Date.now()}/`
  readonly #http: Writer = { name: 'HTTP', keys: [], errors: {}, longestGapMs: 0 }
  readonly #sdk: Writer = { name: 'SDK', keys: [], errors: {}, longestGapMs: 0 }
  readonly #running: Promise<unknown>
  #isStopped = false

  private constructor(url: string, token: string) {
    this.#url = url
    this.#token = token
    this.#client = connect({ endpoints: [url], token })
    const store = this.#client.store('default')
    this.#running = Promise.all([
      this.#write(this.#http, (key) => this.#put(key)),
      this.#write(this.#sdk, async (key) => {
        // The counter shows a write that was applied twice.
        await store.increment(`${this.#prefix}counter`, 1)
        await store.set(key, key.endsWith('/5') || key.endsWith('50') ? largeValue : 'x')
      }),
    ])
  }

  /** Resolves once both writers have succeeded. */
  static async start(url: string, token: string): Promise<Load> {
    const load = new Load(url, token)
    await load.progress()
    return load
  }

  get acknowledged(): readonly string[] {
    return [...this.#http.keys, ...this.#sdk.keys]
  }

  /** Waits until each writer has made so many more writes. */
  async progress(writes = 10): Promise<void> {
    const goals = [this.#http, this.#sdk].map(({ keys }) => ({ keys, goal: keys.length + writes }))
    await until(`${writes} writes`, async () => assert(goals.every(({ keys, goal }) => keys.length >= goal)))
  }

  /** Resolves with the figures, as text. */
  async stop(): Promise<string> {
    this.#isStopped = true
    await this.#running
    await this.#client.close()
    const lines = [this.#http, this.#sdk].map(({ name, keys, errors, longestGapMs }) => {
      const count = Object.values(errors).reduce((sum, one) => sum + one, 0)
      const kinds = count === 0 ? '' : ` ${JSON.stringify(errors)}`
      return `${name}: ${keys.length} acknowledged, ${count} errors${kinds}, longest gap ${Math.round(longestGapMs)} ms`
    })
    return lines.join('; ')
  }

  /** Stops, and asserts that the SDK saw no error and that every acknowledged write took effect once. */
  async finish(): Promise<void> {
    await this.progress()
    say(await this.stop())
    assert.deepEqual(this.#sdk.errors, {}, 'the SDK saw errors')
    await this.expectKept(this.acknowledged)
    await using client = this.#reader()
    assert.equal(await client.store('default').getText(`${this.#prefix}counter`), `${this.#sdk.keys.length}`)
  }

  async expectKept(keys: readonly string[]): Promise<void> {
    await using client = this.#reader()
    const found = new Set(await Array.fromAsync(client.store('default').getKeys({ prefix: this.#prefix })))
    assert.deepEqual(
      keys.filter((key) => !found.has(key)),
      [],
      'acknowledged writes are lost',
    )
    say(`all ${keys.length} acknowledged keys are there`)
  }

  #reader(): Client {
    return connect({ endpoints: [this.#url], token: this.#token, timeout: '2m' })
  }

  async #write(writer: Writer, write: (key: string) => Promise<void>): Promise<void> {
    for (let [count, last] = [0, performance.now()]; !this.#isStopped; await sleep(pauseMs)) {
      const key = `${this.#prefix}${writer.name}/${count++}`
      try {
        await write(key)
        writer.keys.push(key)
        writer.longestGapMs = Math.max(writer.longestGapMs, performance.now() - last)
        last = performance.now()
      } catch (error) {
        const kind = error instanceof TrivetError ? error.code : (Object(error).cause?.code ?? String(error))
        writer.errors[kind] = (writer.errors[kind] ?? 0) + 1
        say(`${writer.name}: ${String(error)}`)
      }
    }
  }

  async #put(key: string): Promise<void> {
    const response = await fetch(`${this.#url}/v1/stores/default/keys/${key}`, {
      method: 'PUT',
      body: 'x',
      headers: { authorization: `Bearer ${this.#token}` },
      signal: AbortSignal.timeout(10_000),
    })
    await response.arrayBuffer()
    if (!response.ok) throw new Error(`status ${response.status}`)
  }
}

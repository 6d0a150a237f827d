// A client that writes large values to several endpoints, in virtual time. All attempts share one uplink and one log.

import { setTimeout as delay } from 'node:timers/promises'
import { headers as fieldNames } from '../../../src/protocol/rest.ts'
import type * as sdk from '../../../src/sdk/index.ts'
import type { Fetch } from '../../../src/sdk/transport/exchange.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { fetchThrough } from '../releases/surroundings.ts'

type Uploads = {
  readonly endpointCount: number
  readonly timeoutMs: number
  readonly valueKiB: number
  /** How long one value takes if it has the uplink to itself. */
  readonly uploadMs: number
  readonly writesPerSecond?: number
  /** The first attempts get no response, as from frozen nodes. */
  readonly silentAttempts?: number
  readonly callCount?: number
  readonly pauseMs?: number
  readonly keyCount?: number
}

type Bottleneck = 'uplink' | 'node'

/** Steady writes, or bursts of them, near and beyond the capacity of the bottleneck. */
export function generateUploads(seed: number, bottleneck: Bottleneck): Uploads {
  const random = new Random(seed)
  const writeMs = random.pick([100, 300, 1000, 3000])
  const load = random.pick([0.3, 0.5, 0.8, 1.2, 2, 100])
  return {
    endpointCount: random.pick([2, 3, 5]),
    timeoutMs: random.pick([12_000, 15_000, 20_000, 30_000, 45_000]),
    valueKiB: random.pick([70, 200]),
    ...(bottleneck === 'uplink' ? { uploadMs: writeMs } : { uploadMs: 1, writesPerSecond: 1000 / writeMs }),
    silentAttempts: random.pick([0, 0, 3]),
    callCount: random.pick([5, 20, 40]),
    pauseMs: writeMs / load,
    keyCount: random.pick([1, 1000, 1000]),
  }
}

/** Returns the durations of the calls that succeed. Must be called in virtual time. */
export async function runUploads({ connect }: typeof sdk, uploads: Uploads): Promise<readonly number[]> {
  const { endpointCount, timeoutMs, valueKiB, callCount = 1, pauseMs = 0, keyCount = 1 } = uploads
  await using client = connect({
    endpoints: Array.from({ length: endpointCount }, (_, n) => `http://n${n + 1}.invalid`),
    token: 'secret',
    timeout: timeoutMs,
    fetch: fetchOf(uploads),
  })
  const store = client.store('default')
  await store.set('first', '')
  // The client finds the leader meanwhile.
  await delay(1000)
  const value = new Uint8Array(1024 * valueKiB)
  const call = async (n: number) => {
    await delay(Math.round(n * pauseMs))
    const startedAt = performance.now()
    return store.set(`${n % keyCount}`, value).then(
      () => [performance.now() - startedAt],
      (error: sdk.TrivetError) => {
        if (error.code !== 'outcome-unknown' && error.code !== 'deadline-exceeded') throw error
        return []
      },
    )
  }
  return (await Promise.all(Array.from({ length: callCount }, (_, n) => call(n)))).flat()
}

function fetchOf({ valueKiB, uploadMs, writesPerSecond = 1e6, silentAttempts = 0 }: Uploads): Fetch {
  const plain = { roundTripMs: 10, commitMs: 1, maxBodyKiB: 16_384, uplinkMbits: 1e6 }
  const upload = fetchThrough({ ...plain, uplinkMbits: (1024 * valueKiB) / uploadMs / 125 })
  const apply = fetchThrough({ ...plain, writesPerSecond })
  let attemptCount = 0
  return async (url, init) => {
    const isLarge = init.body instanceof Uint8Array && init.body.length > 1024
    if (isLarge && ++attemptCount <= silentAttempts)
      await delay(1e6, undefined, { signal: init.signal ?? undefined })
    // A node counts the time of a request from its headers, so the upload is a part of that time.
    const deadline =
      performance.now() + Number.parseInt(new Headers(init.headers).get(fieldNames.timeout) ?? '', 10)
    let response = await upload(url, init)
    if (performance.now() > deadline) return Response.json({ code: 'deadline-exceeded' }, { status: 503 })
    if (isLarge) {
      const timedOut = delay(Math.ceil(deadline - performance.now())).then(() =>
        Response.json({ code: 'outcome-unknown' }, { status: 504 }),
      )
      response = await Promise.race([apply(url, init), timedOut])
    }
    response.headers.set(fieldNames.node, new URL(url).hostname.replace('.invalid', ''))
    return response
  }
}

// The node, the servers and the issuers that the tests of logins run in their own process.

import { onTestFinished } from 'vitest'
import { createApi } from '../../../src/api/server.ts'
import type { LoginRule } from '../../../src/node/config/config-logins.ts'
import { systemClock } from '../../../src/runtime/clock.ts'
import { createService } from '../../../src/service/service.ts'
import { hashSecret } from '../../../src/service/tokens.ts'
import { ask, listeningLogger } from '../../support/http-client.ts'
import { TestIssuer } from '../../support/jwt-issuer.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'

export const wholeStoreGrants = [{ store: 'default', access: 'read-write' }] as const
export const minute = 60_000
let cluster: SimulatedCluster

/** Starts the node behind `serve`, which the tests of one file share. */
export async function startNode(): Promise<void> {
  const principal = { type: 'component', grants: wholeStoreGrants, mint: true } as const
  const tokens = ['web', 'other'].map((name) => ({ name, hash: hashSecret(name), principal }))
  const admin = { name: 'admin', hash: hashSecret('admin'), principal: { type: 'admin' } } as const
  cluster = await SimulatedCluster.start({
    seed: 1,
    nodes: 1,
    bootstrapRecord: { tokens: [admin, ...tokens] },
  })
}

export async function stopNode(): Promise<void> {
  await cluster[Symbol.asyncDispose]()
}

export async function startIssuer(options?: Parameters<typeof TestIssuer.start>[0]): Promise<TestIssuer> {
  const issuer = await TestIssuer.start(options)
  onTestFinished(() => issuer[Symbol.dispose]())
  return issuer
}

/**
 * Starts a server whose key caches and rate limits use a clock that only `time` advances. The first fetch of
 * keys times out only when the test calls `timeOut`.
 */
export async function serve(...logins: readonly LoginRule[]) {
  const time = { ms: 0 }
  const fetches: AbortController[] = []
  const timeout = () => {
    const aborter = new AbortController()
    fetches.push(aborter)
    return aborter.signal
  }
  const start = performance.now()
  const clock = { ...systemClock(), sinceBoot: () => time.ms, monotonic: () => start + time.ms, timeout }
  const service = createService({
    node: cluster.node('n1'),
    limits: { keyBytes: 4096, valueBytes: 1024 },
    logins,
    clock,
  })
  const logger = listeningLogger()
  const api = await createApi({ service, logger, closeTimeoutMs: 200 })
  await api.listen({ host: '127.0.0.1', port: 0 })
  onTestFinished(() => api.close())
  const send = (method: string, path: string, token: string, timeout = '30s') =>
    ask(api.address.url, method, path, { token, headers: { 'trivet-timeout': timeout } })
  const post = (jwt: string, rule = 'web') => send('POST', `/v1/login/${rule}`, jwt)
  const wait = () => ({ deadline: clock.monotonic() + 30_000 })
  return {
    time,
    api,
    logger,
    service,
    send,
    post,
    timeOut: () => fetches[0]?.abort(),
    /** Returns `ok`, or the error code and the reason that the log would show. */
    tryLogin: async (jwt: string | Promise<string>, rule = 'web') =>
      service.logins.login(rule, await jwt, wait()).then(
        () => 'ok',
        ({ code, reason, detail }) => `${code}: ${reason ?? detail}`,
      ),
    tokenOf: async (jwt: Promise<string>, rule = 'web') => service.logins.login(rule, await jwt, wait()),
  }
}

// A test fixture: a REST server over a fake node with injectable faults, which is closed when the test ends.

import { onTestFinished } from 'vitest'
import { type Api, type ApiOptions, createApi } from '../../src/api/server.ts'
import { createService, type ServiceOptions } from '../../src/service/service.ts'
import type { AdminCommand, Command } from '../../src/store/model/commands.ts'
import type { Token, TokenDefinition } from '../../src/store/model/tokens.ts'
import { bootstrapRecord, secrets } from '../support/bootstrap.ts'
import { FakeNode, hashOf } from '../support/fake-node.ts'
import { type Answered, type Asked, ask, listeningLogger, RawClient } from '../support/http-client.ts'

/** Options for `eventually`, for conditions that are cheap to check. */
export const fastPolling = { pauseMs: 5 } as const

export type ApiFixture = {
  readonly node: FakeNode
  readonly api: Api
  readonly logger: ReturnType<typeof listeningLogger>
  /** Sends a request, by default as the admin. */
  readonly as: (method: string, path: string, asked?: Asked) => Promise<Answered>
  readonly raw: () => Promise<RawClient>
}

/**
 * An admin token that only the helpers use. So tests can revoke every other token, and still administer the
 * node.
 */
const operator: Token = { name: 'operator', hash: hashOf('operator'), principal: { type: 'admin' } }

type CommandWithoutToken = Command extends infer One
  ? One extends AdminCommand
    ? Omit<One, 'token' | 'requestId'>
    : never
  : never

async function administer(node: FakeNode, command: CommandWithoutToken): Promise<void> {
  const outcome = await node.apply({ ...command, token: operator.hash })
  if (outcome.type === 'refused') throw new Error(`${command.type} was refused: ${outcome.code}`)
}

export function mint(node: FakeNode, minted: TokenDefinition): Promise<void> {
  return administer(node, { type: 'mintToken', minted })
}

export function revoke(node: FakeNode, name: string): Promise<void> {
  return administer(node, { type: 'revokeToken', name })
}

export function addStore(node: FakeNode, name: string): Promise<void> {
  return administer(node, { type: 'createStore', definition: { name } })
}

/** Starts a server that listens until the test has ended. */
export async function startApiFixture(
  options: Partial<ApiOptions & ServiceOptions> = {},
): Promise<ApiFixture> {
  const node = await FakeNode.start({ ...bootstrapRecord, tokens: [...bootstrapRecord.tokens, operator] })
  const logger = listeningLogger()
  const limits = { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes }
  const api = await createApi({
    service: createService({ node, limits, ...options }),
    logger,
    closeTimeoutMs: 200,
    ...options,
  })
  await api.listen({ host: '127.0.0.1', port: 0 })
  const { url, port } = api.address
  onTestFinished(async () => {
    await api.close()
    await node.close()
  })
  return {
    node,
    api,
    logger,
    as: (method, path, asked) => ask(url, method, path, { token: secrets.admin, ...asked }),
    raw: async () => {
      const client = await RawClient.connect(port)
      onTestFinished(() => client.close())
      return client
    },
  }
}

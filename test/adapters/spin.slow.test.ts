// Tests Spin's key-value interfaces with a real component: `test/adapters/spin/component`, compiled to
// JavaScript by jco.

import { createHash } from 'node:crypto'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { type KeyValueImports, type KeyValueOptions, keyValue } from '../../src/adapters/spin.ts'
import { type Client, connect } from '../../src/sdk/index.ts'
import { unpackDirectory } from '../compatibility/packed-directory.ts'
import { type RestCluster, startRestCluster } from '../support/rest-cluster.ts'
import { keysOf } from '../support/spin-conformance.ts'

/**
 * The exports of the component. On failure, each rejects with an error whose `payload` is the text of the
 * component's error.
 */
type Component = {
  count(label: string): Promise<number>
  spin2(): Promise<void>
  spin3(): Promise<void>
  wasi(): Promise<void>
}

const secret = 'the-secret-of-a-component-01234567'

let directory: string
let nodes: RestCluster
let client: Client
let instantiate: (core: undefined, imports: KeyValueImports) => Promise<Component>

beforeAll(async () => {
  const hash = createHash('sha256').update(secret).digest('base64url')
  const grants = ['default', 'carts', 'full', 'undefined'].map((store) => ({
    store,
    access: 'read-write' as const,
  }))
  nodes = await startRestCluster({
    seed: 52,
    nodes: 1,
    bootstrapRecord: {
      valueBytes: 4 * 1024 * 1024,
      stores: [{ name: 'default' }, { name: 'carts' }, { name: 'full', maxKeys: 1 }],
      tokens: [{ name: 'cart', hash, principal: { type: 'component', grants } }],
    },
  })
  client = connect({ endpoints: [nodes.next()], token: secret, timeout: '15s' })
  directory = await mkdtemp(join(tmpdir(), 'trivet-spin-'))
  await unpackDirectory(await readFile(join(import.meta.dirname, 'spin/component.data')), directory)
  ;({ instantiate } = await import(pathToFileURL(join(directory, 'component.js')).href))
})
afterAll(async () => {
  await client.close()
  await nodes[Symbol.asyncDispose]()
  await rm(directory, { recursive: true })
})

function started(options?: KeyValueOptions): Promise<Component> {
  return instantiate(undefined, keyValue(client, options))
}

describe('a Spin component whose stores are served by a Trivet client', () => {
  it('two instances of a Spin component increment the same counter', async () => {
    const component = await started()
    expect([await component.count('default'), await component.count('default')]).toEqual([1, 2])
    expect(await (await started()).count('default')).toBe(3)
    const store = await client.open('default')
    expect(await store.getText('count')).toBe('3')
    await store.delete('count')
  })

  it('a Spin component gets errors for a store without a grant and for a store that does not exist', async () => {
    const component = await started()
    await expect(component.count('forbidden')).rejects.toMatchObject({ payload: 'Error::AccessDenied' })
    await expect(component.count('undefined')).rejects.toMatchObject({ payload: 'Error::NoSuchStore' })
  })

  it("a Spin component's increment gets a quota error in a full store, and succeeds once a key is deleted", async () => {
    const component = await started()
    const store = await client.open('full')
    await store.set('only', '')
    await expect(component.count('full')).rejects.toMatchObject({
      payload: expect.stringMatching(/^Error::Other\("quota-exceeded: .*maxKeys/),
    })
    await store.delete('only')
    expect(await component.count('full')).toBe(1)
  })

  it("a Spin component's store label can be mapped to a Trivet store with another name", async () => {
    const component = await started({ stores: { default: 'carts' } })
    expect(await component.count('default')).toBe(1)
    expect(await (await client.open('carts')).getText('count')).toBe('1')
  })

  it.each(['spin2', 'spin3', 'wasi'] as const)(
    "a component passes Spin's key-value conformance test through each interface: %s",
    async (name) => {
      const component = await started()
      await component[name]()
      expect(await keysOf(await client.open('default'))).toEqual([])
    },
  )
})

// The TypeScript examples of the manual: each is compiled, run against real nodes, and prints what its comments say.

import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { mkdtemp, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { loadPeerKey } from '../../../src/node/libp2p/peer-key.ts'
import { hashSecret } from '../../../src/service/tokens.ts'
import { promised } from '../../support/doc-examples.ts'
import { TestIssuer } from '../../support/jwt-issuer.ts'
import { examplesFor, placeOf } from '../../support/manual-blocks.ts'
import { freePorts } from '../../support/ports.ts'
import { type RestCluster, startRestCluster } from '../../support/rest-cluster.ts'

const root = resolve(import.meta.dirname, '../../..')
const run = promisify(execFile)
const token = 'the-secret-of-the-admin-0123456789'

const entryPoints: Readonly<Record<string, string>> = {
  'trivet/sdk': join(root, 'src/sdk/index.ts'),
  'trivet/node': join(root, 'src/embedded/index.ts'),
  'trivet/testing': join(root, 'src/testing/index.ts'),
  'trivet/keyv': join(root, 'src/adapters/keyv.ts'),
  'trivet/level': join(root, 'src/adapters/level.ts'),
  'trivet/next': join(root, 'src/adapters/next.ts'),
  'trivet/rate-limiter': join(root, 'src/adapters/rate-limiter.ts'),
  'trivet/session': join(root, 'src/adapters/session.ts'),
  'trivet/unstorage': join(root, 'src/adapters/unstorage.ts'),
}

const examples = examplesFor(import.meta.filename).map((block) => ({
  name: `${block.section} (${placeOf(block)})`,
  code: block.text,
}))

let directory: string
let nodes: RestCluster
let issuer: TestIssuer
let jwt: string

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'trivet-docs-'))
  await symlink(join(root, 'node_modules'), join(directory, 'node_modules'))
  await writeFile(join(directory, 'package.json'), '{ "type": "module" }')
  const hash = createHash('sha256').update(token).digest('base64url')
  issuer = await TestIssuer.start()
  jwt = await issuer.sign({ aud: 'shop' })
  const grants = [{ store: 'shop', access: 'read-write', prefix: 'users/' }] as const
  const own = [{ ...grants[0], prefix: 'users/{sub}/' }]
  nodes = await startRestCluster({
    seed: 3,
    api: { logins: [issuer.rule('users', { audience: 'shop', grants: own, share: 10 })] },
    bootstrapRecord: {
      valueBytes: 1024 * 1024,
      stores: [{ name: 'default', history: 3_600_000 }, { name: 'shop' }],
      tokens: [
        { name: 'admin', hash, principal: { type: 'admin' } },
        { name: 'users', hash: hashSecret('unused'), principal: { type: 'component', grants, mint: true } },
      ],
    },
  })
  await writeFile(join(directory, 'cluster.yml'), await ownCluster())
})

afterAll(async () => {
  await nodes[Symbol.asyncDispose]()
  issuer[Symbol.dispose]()
  await rm(directory, { recursive: true })
})

/** A cluster file for the example that runs a node of its own. */
async function ownCluster(): Promise<string> {
  const { peer } = await loadPeerKey(join(directory, 'n1'))
  const http = await freePorts(1)
  const p2p = await freePorts(1)
  return `
cluster: docs
nodes:
  n1: { http: "http://127.0.0.1:${http}", p2p: /ip4/127.0.0.1/tcp/${p2p}, peer: ${peer}, data: ./n1 }
tokens:
  - { name: admin, admin: true, secret: "${token}" }
`
}

/** The example as a complete program, with the code that the page shows only once. */
function program(code: string): string {
  const endpoints = JSON.stringify(nodes.apis.map(({ address }) => address.url))
  const whole = /^await using (client|node) /m.test(code)
  const before = `import * as sdk from 'trivet/sdk'
await using client = sdk.connect({ endpoints: ${endpoints}, token: process.env.TRIVET_TOKEN, timeout: '15s' })
const store = await client.open('default')
`
  const auth = code.includes('auth.') ? `const auth = { getIdToken: async () => '${jwt}' }\n` : ''
  return (whole ? '' : before) + auth + code.replace(/endpoints: \[.*?\]/, `endpoints: ${endpoints}`)
}

describe('the SDK examples in the docs', () => {
  it("the manual's SDK examples compile", async () => {
    const files = await Promise.all(
      examples.map(async ({ code }, index) => {
        const file = join(directory, `compiled-${index}.ts`)
        await writeFile(file, program(code))
        return file
      }),
    )
    const paths = Object.fromEntries(Object.entries(entryPoints).map(([name, file]) => [name, [file]]))
    const compilerOptions = { paths, noUnusedLocals: false, noPropertyAccessFromIndexSignature: false }
    const config = join(directory, 'tsconfig.json')
    await writeFile(
      config,
      JSON.stringify({ extends: join(root, 'tsconfig.json'), compilerOptions, include: [], files }),
    )
    const compiled = await run(join(root, 'node_modules/.bin/tsc'), ['-p', config]).catch(
      (error: unknown) => error,
    )
    expect(compiled).toMatchObject({ stdout: '' })
  })

  for (const { name, code } of examples) {
    it(`an example prints the output that the docs show for it: ${name}`, async () => {
      const file = join(directory, `${name.replaceAll(/\W+/g, '-')}.ts`)
      const text = program(code).replaceAll(
        /'(trivet\/[\w-]+)'/g,
        (_, entryPoint: string) => `'${entryPoints[entryPoint]}'`,
      )
      await writeFile(file, text)
      const environment = { ...process.env, TRIVET_TOKEN: token }
      const { stdout } = await run(process.execPath, [file], { cwd: directory, env: environment })
      expect(stdout.trimEnd().split('\n')).toEqual(promised(code).length === 0 ? [''] : promised(code))
    })
  }
})

// The test case in which pods log in with their service account tokens, under the login rules in the chart's
// values.

import assert from 'node:assert/strict'
import { parse } from 'yaml'
import { version } from '../../../src/runtime/version.ts'
import { connect } from '../../../src/sdk/index.ts'
import { blocksOf } from '../../support/manual-blocks.ts'
import { $, say } from './commands.ts'
import { imageName } from './images.ts'
import type { Installation } from './installation.ts'
import { create } from './kubernetes.ts'

/** Tests two login rules: one accepts a whole namespace, and the other a single service account. */
export async function login(trivet: Installation): Promise<void> {
  const byAccount = {
    name: 'api',
    issuer: 'kubernetes',
    audience: 'trivet',
    require: { sub: `system:serviceaccount:${trivet.namespace}:api` },
    stores: ['default'],
  }
  const rules = JSON.stringify([ruleOfManual(), byAccount])
  await trivet.install('config.threads=2', `logins=${rules}`)
  await trivet.exec('trivet-0', 'trivet store create carts')
  await trivet.exec('trivet-0', 'trivet token create pods --store carts --mint')
  await trivet.exec('trivet-0', 'trivet token create api --store default --mint')

  assert.match(await writeFromPod(trivet, 'shop'), /^hello/m)
  // This namespace must be refused, although its name begins with that of the accepted namespace.
  await assert.rejects(writeFromPod(trivet, 'shop-test'), /unauthenticated/)
  say('a pod in the namespace shop writes, and one in shop-test is refused')
  say(
    await trivet.kubectl`logs -l app=trivet --tail -1`.then(
      (log) => log.match(/^.*shop-test.*$/m)?.[0] ?? '',
    ),
  )

  await trivet.kubectl`create serviceaccount api`
  const writeAs = async (account: string): Promise<void> => {
    const jwt = async (): Promise<string> =>
      (await trivet.kubectl`create token ${account} --audience trivet`).trim()
    await using client = connect({ endpoints: [trivet.url()], login: { rule: 'api', jwt }, timeout: '30s' })
    await client.store('default').set('greeting', 'hello')
  }
  await writeAs('api')
  await assert.rejects(writeAs('default'), { code: 'unauthenticated' })
  say('the service account of the second rule writes, and another is refused')
}

/** The login rule for Kubernetes that docs/security.md shows. */
function ruleOfManual(): object {
  const block = blocksOf('docs/security.md').find(({ text }) => text.includes('/kubernetes.io/namespace'))
  const [rule] = parse(block?.text ?? '').logins
  say(`the rule of the manual: ${JSON.stringify(rule)}`)
  return rule
}

/** Starts a pod with a projected token in a new namespace. The pod logs in, writes a key, and reads it. */
async function writeFromPod(trivet: Installation, namespace: string): Promise<string> {
  const container = {
    name: 'client',
    image: imageName(version),
    command: ['sleep', 'infinity'],
    env: [{ name: 'TRIVET_ENDPOINTS', value: trivet.url() }],
    volumeMounts: [{ name: 'jwt', mountPath: '/jwt' }],
  }
  const token = { serviceAccountToken: { audience: 'trivet', path: 'token' } }
  const spec = {
    serviceAccountName: 'client',
    terminationGracePeriodSeconds: 1,
    containers: [container],
    volumes: [{ name: 'jwt', projected: { sources: [token] } }],
  }
  const metadata = { name: 'client', namespace }
  await create(
    { apiVersion: 'v1', kind: 'Namespace', metadata: { name: namespace } },
    { apiVersion: 'v1', kind: 'ServiceAccount', metadata },
    { apiVersion: 'v1', kind: 'Pod', metadata, spec },
  )
  try {
    await $`kubectl --namespace ${namespace} wait --for condition=Ready pod/client --timeout 5m`
    const script = `TRIVET_TOKEN=$(trivet login pods --jwt-file /jwt/token); export TRIVET_TOKEN
      trivet set greeting hello --store carts; trivet get greeting --store carts`
    return await $`kubectl --namespace ${namespace} exec client -- sh -ec ${script}`
  } finally {
    await $`kubectl delete namespace ${namespace} --wait=false`
  }
}

// `node test/delivery/kubernetes/login.ts [DIRECTORY]`: tests logins with the service accounts of a real API
// server. See README.md.
//
// It runs in its own network and mount namespaces, so that the nodes find their service account at the path
// where a pod has it.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { generateKeyPairSync, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { copyFile, mkdir, readFile, writeFile } from 'node:fs/promises'
import https from 'node:https'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { kubernetesIssuerOf } from '../../../src/node/config/config-logins.ts'
import { holdThroughRenewals } from '../../support/login-renewals.ts'
import { freePorts } from '../../support/ports.ts'
import { clientOf, crashLeader, logOf, startProcessCluster } from '../../support/process-cluster.ts'
import { $, say, until, words } from './commands.ts'
import { downloads } from './places.ts'

const [programs = join(downloads.programs, 'bin')] = process.argv.slice(2)
if (process.pid !== 1) {
  const box = words`--net --mount --pid --fork --kill-child --mount-proc ${process.execPath} ${import.meta.filename} ${programs}`
  process.exit((await once(spawn('unshare', box, { stdio: 'inherit' }), 'exit'))[0] ?? 1)
}

await $`ip link set lo up`
await $`mount -t tmpfs tmpfs /run`
process.chdir('/run')
const first = await freePorts(3)
const [port = '', etcdPort = '', peerPort = ''] = [0, 1, 2].map((at) => String(first + at))
const adminToken = randomBytes(16).toString('hex')
const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 })
await writeFile('accounts.key', privateKey.export({ type: 'pkcs1', format: 'pem' }))
await writeFile('tokens.csv', `${adminToken},admin,1,system:masters\n`)

function start(...command: Parameters<typeof words>): void {
  const [name = '', ...args] = words(...command)
  spawn(join(programs, name), args, { stdio: 'ignore' })
}

async function api(path: string, body?: object) {
  const headers = { authorization: `Bearer ${adminToken}`, 'content-type': 'application/json' }
  const options = { method: body ? 'POST' : 'GET', headers, ca: await readFile('certs/apiserver.crt') }
  const request = https.request(`https://127.0.0.1:${port}${path}`, options).end(JSON.stringify(body))
  const [response] = await once(request, 'response')
  const answer = await text(response)
  assert(response.statusCode < 300, answer)
  return answer
}

const etcd = `http://127.0.0.1:${etcdPort}`
start`etcd --data-dir etcd --listen-client-urls ${etcd} --advertise-client-urls ${etcd} --listen-peer-urls http://127.0.0.1:${peerPort}`
start`kube-apiserver --etcd-servers ${etcd} --cert-dir certs --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port ${port}
  --endpoint-reconciler-type none --token-auth-file tokens.csv --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/16
  --service-account-issuer https://kubernetes.default.svc --service-account-key-file accounts.key --service-account-signing-key-file accounts.key`
await until('the API server', () => api('/readyz'))
say(`Kubernetes ${JSON.parse(await api('/version')).gitVersion}`)

const accounts = '/api/v1/namespaces/default/serviceaccounts'
for (const name of ['trivet', 'api', 'stranger']) await api(accounts, { metadata: { name } })
async function jwtOf(name: string, audiences: readonly string[] = []): Promise<string> {
  return JSON.parse(await api(`${accounts}/${name}/token`, { spec: { audiences } })).status.token
}

Object.assign(process.env, { KUBERNETES_SERVICE_HOST: '127.0.0.1', KUBERNETES_SERVICE_PORT: port })
const { serviceAccountDirectory } = kubernetesIssuerOf(process.env)
await mkdir(serviceAccountDirectory, { recursive: true })
await writeFile(join(serviceAccountDirectory, 'token'), await jwtOf('trivet'))
await copyFile('certs/apiserver.crt', join(serviceAccountDirectory, 'ca.crt'))

const require = { sub: 'system:serviceaccount:default:api' }
const logins = [
  { name: 'pods', issuer: 'kubernetes', audience: 'trivet', require, stores: ['default'], ttl: '3s' },
]
{
  const stores = { default: { history: '1h' } }
  await using cluster = await startProcessCluster({ threads: 2, settings: { logins, stores } })
  await using admin = clientOf(cluster)
  await admin.mintToken({ name: 'pods', stores: ['default'], mint: true })
  for (const jwt of [await jwtOf('api'), await jwtOf('stranger', ['trivet'])]) {
    const init = { method: 'POST', headers: { authorization: `Bearer ${jwt}` } }
    const { status, headers } = await fetch(`${cluster.url('n1')}/v1/login/pods`, init)
    const lineOf = (log: string) =>
      log.split('\n').find((line) => line.includes(`"${headers.get('trivet-request')}"`))
    say(
      `${status}: ${await until('the reason', async () => JSON.parse(lineOf(await logOf(cluster, 'n1')) ?? '').detail)}`,
    )
    assert.equal(status, 401)
  }
  const failover = () => crashLeader(cluster).then(() => say('the leader was killed, and is back'))
  const login = { rule: 'pods', jwt: () => jwtOf('api', ['trivet']) }
  const held = await holdThroughRenewals(
    { endpoints: cluster.urls, login },
    { prefix: '', renewals: 10, failover },
  )
  say(
    `${(await admin.tokens()).map(({ name }) => name).join(' ')}\nthe lock was held: ${JSON.stringify(held)}`,
  )
  assert.deepEqual([held.stored, held.events], [held.increments, held.increments])
}
// When the namespace's first process exits, the kernel also ends the API server and etcd.
process.exit(0)

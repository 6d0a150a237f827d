// Simulates what a cloud platform provides around the chart: object storage, and assigned user ids.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtemp, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { $, until } from './commands.ts'
import type { Installation } from './installation.ts'
import { create, network, start } from './kubernetes.ts'

export const assignedId = 1_000_680_000

/**
 * Like OpenShift, runs each pod of this namespace as a user that the image does not know, and refuses a pod
 * that sets its own user.
 */
export async function assignUserIds({ namespace }: Installation): Promise<void> {
  const matchConstraints = {
    namespaceSelector: { matchLabels: { 'kubernetes.io/metadata.name': namespace } },
    resourceRules: [{ apiGroups: [''], apiVersions: ['v1'], operations: ['CREATE'], resources: ['pods'] }],
  }
  const patches = ['runAsUser', 'fsGroup'].map(
    (id) =>
      `JSONPatch{op: "add", path: has(object.spec.securityContext.${id}) ? "/refused/${id}" : "/spec/securityContext/${id}", value: ${assignedId}}`,
  )
  const common = { apiVersion: 'admissionregistration.k8s.io/v1beta1', metadata: { name: namespace } }
  const mutations = [{ patchType: 'JSONPatch', jsonPatch: { expression: `[${patches.join()}]` } }]
  const items = [
    {
      ...common,
      kind: 'MutatingAdmissionPolicy',
      spec: { matchConstraints, mutations, reinvocationPolicy: 'Never' },
    },
    { ...common, kind: 'MutatingAdmissionPolicyBinding', spec: { policyName: namespace } },
  ]
  await create(...items)
  // The API server loads a policy only after a moment. An earlier pod would get no id, and could not use its volume.
  const securityContext = { allowPrivilegeEscalation: false, capabilities: { drop: ['ALL'] } }
  const spec = {
    securityContext: { runAsNonRoot: true, seccompProfile: { type: 'RuntimeDefault' } },
    containers: [{ name: 'probe', image: 'none', securityContext }],
  }
  await until('the policy for user ids', async () => {
    const pod = await $`kubectl --namespace ${namespace} run probe --image none --dry-run=server --output json
      --overrides ${JSON.stringify({ spec })}`
    assert.equal(JSON.parse(pod).spec.securityContext.fsGroup, assignedId)
  })
}

/**
 * A running object store. Dispose of it after the case, because even an idle SeaweedFS takes CPU from the
 * later cases.
 */
type Storage = Disposable & { readonly rclone: (...args: string[]) => Promise<string> }

/**
 * Starts SeaweedFS, and creates the Secret `storage` of docs/kubernetes.md with SeaweedFS as the remote `s3`.
 */
export async function startStorage(trivet: Installation): Promise<Storage> {
  const directory = await mkdtemp(join(tmpdir(), 'seaweed-'))
  const accessKey = 'trivet'
  const secretKey = randomBytes(16).toString('hex')
  const identities = [{ name: 'trivet', credentials: [{ accessKey, secretKey }], actions: ['Admin'] }]
  await writeFile(join(directory, 's3.json'), JSON.stringify({ identities }))
  const server = start`weed server -ip 127.0.0.1 -dir ${directory} -master.volumeSizeLimitMB 256 -volume.max 32 -master.telemetry=false
    -s3 -s3.config ${directory}/s3.json -s3.ip.bind ${network.ip} -s3.port.iceberg 0`
  const remote = {
    TYPE: 's3',
    PROVIDER: 'Other',
    ENDPOINT: `http://${network.host}:8333`,
    ACCESS_KEY_ID: accessKey,
    SECRET_ACCESS_KEY: secretKey,
  }
  const variables = Object.entries(remote).map(([key, value]) => `RCLONE_CONFIG_S3_${key}=${value}`)
  await until('SeaweedFS', () => $`env ${variables} rclone mkdir s3:backups --low-level-retries 1`)
  variables.push('RCLONE_CONFIG_S3_NO_CHECK_BUCKET=true')
  await trivet.kubectl`create secret generic storage ${variables.map((one) => `--from-literal=${one}`)}`
  return {
    rclone: (...args) => $`env ${variables} rclone --quiet ${args}`,
    [Symbol.dispose]: () => void server.kill('SIGKILL'),
  }
}

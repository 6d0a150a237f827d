// Tests the Helm chart without Kubernetes: it renders valid manifests with each option, and the files
// generated from it are current.

import { spawnSync } from 'node:child_process'
import { cp, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import { parseAllDocuments } from 'yaml'
import { generatedFiles } from '../../../scripts/manifests.ts'
import { loadConfig } from '../../../src/node/config/config.ts'
import { defaultHistoryBytes } from '../../../src/store/model/settings.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'
import { $ } from './commands.ts'
import { withoutTls } from './installation.ts'
import { chart, releases, root } from './places.ts'

/** Each option of the chart, with a text that appears in the manifests only if the option is set. */
const switches = {
  'replicas=5': 'trivet-4:',
  'readReplicas=2': 'trivet-read-1:',
  'holdUpgrade=true': '{ name: TRIVET_HOLD_UPGRADE, value: "true" }',
  'existingSecret=mine': 'name: "mine", key: admin',
  'tls.secretName=mine': 'scheme: HTTPS',
  'tls.issuer.name=mine': 'kind: Certificate',
  'redis.enabled=true': 'redis: 0.0.0.0:6379',
  'monitoring.enabled=true': 'alert: TrivetNoLeader',
  'backup.enabled=true': 'kind: CronJob',
  'backup.enabled=true,backup.existingClaim=mine': '"claimName":"mine"',
  'restore.claim=mine,restore.file=a.backup': '/backups/a.backup',
  'restoredVolumes.trivet-1=monday': 'TRIVET_RESTORED=monday',
  'networkPolicy.enabled=true': 'kind: NetworkPolicy',
  'spreadOverZones=true': 'topology.kubernetes.io/zone',
  'storage.className=fast,image.pullSecrets={mine},nodeSelector.a=b,tolerations[0].key=a':
    'storageClassName: "fast"',
  'config.limits.valueBytes=8388608': 'valueBytes: 8388608',
  'ipFamily=IPv6': '/dns6/trivet-0.trivet/',
}

/**
 * All options together, except `tls.secretName`, because the two sources of a certificate exclude each other.
 */
const allSwitches = Object.keys(switches)
  .filter((values) => !values.startsWith('tls.secretName'))
  .join()

/** The values that the chart only passes through, each with the text that it adds to the manifests. */
const common = {
  'commonLabels.team=a': 'team: a',
  'commonAnnotations.owner=b': 'owner: b',
  'podLabels.tier=c': 'tier: c',
  'jobs.podLabels.task=d': 'task: d',
  'jobs.resources.limits.memory=700Mi': '700Mi',
  'jobs.serviceAccountName=uploader': 'serviceAccountName: "uploader"',
  'serviceAccount.annotations.role=e': 'role: e',
  'service.type=LoadBalancer': 'type: LoadBalancer',
  'service.annotations.internal=f': 'internal: f',
  'priorityClassName=high': 'priorityClassName: "high"',
  'affinity.podAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=7,affinity.podAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].podAffinityTerm.topologyKey=rack':
    'topologyKey: rack',
  'topologySpreadConstraints[0].topologyKey=room,topologySpreadConstraints[0].maxSkew=1,topologySpreadConstraints[0].whenUnsatisfiable=ScheduleAnyway':
    '{"labelSelector":{"matchLabels":{"app":"trivet"}},"maxSkew":1,"topologyKey":"room"',
  'podSecurityContext.runAsUser=2000': 'runAsUser: 2000',
  'securityContext.readOnlyRootFilesystem=false': 'readOnlyRootFilesystem: false',
  'extraEnv[0].name=EXTRA,extraEnv[0].value=g': '"name":"EXTRA"',
  'extraVolumes[0].name=ca,extraVolumes[0].secret.secretName=ca': '"secretName":"ca"',
  'extraVolumeMounts[0].name=ca,extraVolumeMounts[0].mountPath=/ca': '"mountPath":"/ca"',
  [`image.digest=sha256:${'0'.repeat(64)}`]: '@sha256:0',
  'global.imagePullSecrets[0]=h,global.imagePullSecrets[1].name=i': '- name: "i"',
  'storage.className=-': 'storageClassName: ""',
  'tls.issuer.name=j,tls.issuer.kind=VaultIssuer,tls.issuer.group=k.example':
    'kind: "VaultIssuer", group: "k.example"',
  'clusterDomain=l.example': 'svc.l.example',
  'monitoring.enabled=true,monitoring.tlsConfig.caFile=/m':
    'tlsConfig: {"caFile":"/m","serverName":"trivet-client"}',
  'backup.enabled=true,backup.remote=s3:n': '"backup","s3:n","--keep","14","--rclone"',
  'restore.remote=s3:o/,restore.file=p': '"--restore","s3:o/p","--rclone"',
  'rclone.existingSecret=q': 'secretRef: { name: "q" }',
}

const allCommon = Object.keys(common).join()

const isInstalled = (program: string) => spawnSync('which', [program]).status === 0
const hasTools = isInstalled('helm') && isInstalled('kubernetes-validate')
beforeEach(({ skip }) => skip(!hasTools, 'no helm or kubernetes-validate here'))

const rendered = new Map<string, Promise<string>>()

function render(values = 'replicas=3'): Promise<string> {
  const text = rendered.get(values) ?? $`helm template trivet ${chart} --set ${withoutTls} --set ${values}`
  rendered.set(values, text)
  return text
}

function parsed(text: string) {
  return parseAllDocuments(text).flatMap((document) => document.toJS() ?? [])
}

async function resources(values: string) {
  return parsed(await render(values))
}

/** The pod templates in the manifests: those of the nodes, the jobs and the Helm test. */
function podsIn(text: string) {
  return parsed(text).flatMap((one) =>
    one.kind === 'Pod' ? one : ((one.spec?.jobTemplate ?? one).spec?.template ?? []),
  )
}

async function loaded(text: string) {
  const path = join(await temporaryDirectory(), 'cluster.yml')
  await writeFile(path, text.replace(/\/tls\/tls\.\w+/g, path))
  const config = loadConfig(path, { TRIVET_SECRET: 's'.repeat(32), TRIVET_ADMIN_TOKEN: 'a'.repeat(32) })
  expect(config.foundingErrors).toEqual([])
  return config
}

async function resource(kind: string, name: string, values: string) {
  return (await resources(values)).find((one) => one.kind === kind && one.metadata.name === name)
}

it.for(Object.entries(switches))(
  'the chart renders an optional feature only if its Helm value is set: %s',
  async ([values, text]) => {
    expect(await render(values)).toContain(text)
    expect(await render()).not.toContain(text)
  },
)

it("the chart passes Helm's linter and the Kubernetes schemas with each option, and with all options", async () => {
  const all = [
    ...Object.keys(switches),
    allSwitches,
    allCommon,
    'replicas=0,readReplicas=1,backup.enabled=true',
  ]
  for (const values of ['replicas=3', allSwitches])
    await $`helm lint --strict ${chart} --set ${withoutTls},${values}`
  // Duplicates are removed, because the validator is slow. Custom resources are skipped, because it has no
  // schemas for them.
  const known = (await Promise.all(all.map(resources)))
    .flat()
    .filter(({ apiVersion }) => !/coreos|cert-manager/.test(apiVersion))
  const path = join(await temporaryDirectory(), 'manifests.yaml')
  await writeFile(path, [...new Set(known.map((one) => JSON.stringify(one)))].join('\n---\n'))
  await $`kubernetes-validate --strict ${path}`
})

it('the chart serves without TLS only if its values say so, and a certificate wins', async () => {
  await expect($`helm template trivet ${chart}`).rejects.toThrow(
    /Without TLS, .* set tls\.secretName or tls\.issuer\.name, or set tls\.insecure=true/,
  )
  expect(await render()).toContain('insecureBeyondLoopback')
  for (const values of ['tls.secretName=mine', 'tls.issuer.name=mine,tls.insecure=false'])
    expect(await render(values)).not.toContain('insecureBeyondLoopback')
})

it('the default volume holds 1 GiB of data and a full history, by the rule of the manual', async () => {
  const { stores } = await loaded((await resource('ConfigMap', 'trivet', 'replicas=3')).data['cluster.yml'])
  const [claim] = (await resource('StatefulSet', 'trivet', 'replicas=3')).spec.volumeClaimTemplates
  const historyGiB = (stores[0]?.historyBytes ?? defaultHistoryBytes) / 2 ** 30
  expect(claim.spec.resources.requests.storage).toBe(`${4 * (1 + historyGiB) + 4}Gi`)
})

it('the pods may change only the ConfigMap of their mark, whose entries the chart leaves alone', async () => {
  const { rules } = await resource('Role', 'trivet', allSwitches)
  expect(rules.filter(({ verbs }: { verbs: string[] }) => verbs.join() !== 'get')).toEqual([
    {
      apiGroups: [''],
      resources: ['configmaps'],
      resourceNames: ['trivet-bootstrapped'],
      verbs: ['get', 'patch'],
    },
  ])
  expect(await resource('ConfigMap', 'trivet-bootstrapped', allSwitches)).not.toHaveProperty('data')
  expect(await render()).toContain('TRIVET_BOOTSTRAP_CONFIG_MAP, value: trivet-bootstrapped')
})

it("the voters' cluster.yml omits the read replicas, so that the cluster can bootstrap without them", async () => {
  const nodesOf = async (name: string) => {
    const config = await loaded((await resource('ConfigMap', name, allSwitches)).data['cluster.yml'])
    return config.nodes.map(({ id }) => id.replace('trivet-', '')).join(' ')
  }
  expect(await nodesOf('trivet')).toBe('0 1 2 3 4')
  expect(await nodesOf('trivet-read')).toBe('0 1 2 3 4 read-0 read-1')
})

it('the chart puts login rules into cluster.yml, and omits the key if there are none', async () => {
  const rule = {
    name: 'pods',
    issuer: 'kubernetes',
    audience: 'trivet',
    require: { id: '4711' },
    stores: [{ store: 'default', prefix: 'pods/{sub}/' }],
  }
  const objects = parsed(
    await $`helm template trivet ${chart} --set ${withoutTls} --set-json logins=${JSON.stringify([rule])}`,
  )
  const text = objects.find(({ kind }) => kind === 'ConfigMap').data['cluster.yml']
  expect(parsed(text)[0].logins).toEqual([rule])
  await loaded(text)
  expect(await render()).not.toContain('logins')
})

it('the chart restarts pods when a setting changes, but not when scaling', async () => {
  const pod = async (values: string) => (await resource('StatefulSet', 'trivet', values)).spec.template
  for (const values of ['replicas=5', 'readReplicas=2', 'backup.enabled=true', 'monitoring.enabled=true'])
    expect(await pod(values)).toEqual(await pod('replicas=3'))
  expect(await pod('config.limits.valueBytes=8388608')).not.toEqual(await pod('replicas=3'))
})

it('the chart marks a pod as restored from a volume snapshot only if the Helm value restoredVolumes lists that pod', async () => {
  const values =
    'readReplicas=2,restoredVolumes.trivet-0=2027-01-31,restoredVolumes.trivet-2=b,restoredVolumes.trivet-read-1=c'
  const directory = await temporaryDirectory()
  await writeFile(join(directory, 'trivet'), '#!/bin/sh\nprintf %s "$* $TRIVET_RESTORED"', {
    mode: 0o755,
  })
  const started = async (pod: string) => {
    const set = await resource('StatefulSet', pod.slice(0, -2), values)
    const [program, ...args] = set.spec.template.spec.containers[0].command
    const env = { PATH: `${directory}:${process.env['PATH']}`, TRIVET_NODE: pod }
    return spawnSync(program, args, { env, encoding: 'utf8' }).stdout
  }
  const pods = ['trivet-0', 'trivet-1', 'trivet-2', 'trivet-read-0', 'trivet-read-1']
  expect(await Promise.all(pods.map(started))).toEqual(
    ['2027-01-31', '', 'b', '', 'c'].map((label) => `start ${label}`),
  )
})

it.for([
  ['restoredVolumes.trivet-3=a', 'trivet-3, which is no pod of this release'],
  ['restoredVolumes.trivet-read-0=a', 'trivet-read-0, which is no pod of this release'],
  ['restoredVolumes.trivet-0=Yes', 'is a label and no switch'],
  ['resources.limits.memory=512Mi', 'above the limit of 512Mi'],
  ['fullnameOverride=on', 'is no text in YAML'],
  ['restoredVolumes.trivet-0=a,replicas=1', 'the only voter cannot catch up'],
])('the chart refuses an unusable Helm value, and says why: %s', async ([values, reason]) => {
  await expect(render(values)).rejects.toThrow(reason)
})

it('the chart renders the same manifests with the values.yaml of release 0.3.0, as `helm upgrade --reuse-values` needs', async () => {
  const copy = await temporaryDirectory()
  await cp(chart, copy, { recursive: true })
  await writeFile(
    join(copy, 'values.yaml'),
    await $`git -C ${root} show ${releases['0.3.0'].commit}:deploy/helm/trivet/values.yaml`,
  )
  const values = `${allSwitches},config.stores.default.historyBytes=512MiB`
  expect(await $`helm template trivet ${copy} --set ${values}`).toBe(await render(allSwitches))
  await expect($`helm template trivet ${copy}`).rejects.toThrow('set tls.insecure=true')
})

it('the chart passes common values such as labels and annotations through to the manifests', async () => {
  const given = await render(allCommon)
  const plain = await render()
  expect(Object.values(common).filter((text) => !given.includes(text) || plain.includes(text))).toEqual([])
})

it("the chart puts every object in the release's namespace, and leaves creating the Secret to the cluster instead of rendering one", async () => {
  const objects = parsed(
    await $`helm template trivet ${chart} --namespace 123 --set ${allSwitches},existingSecret=`,
  )
  expect(new Set(objects.map(({ metadata }) => metadata.namespace))).toEqual(new Set(['123']))
  expect(objects.map(({ kind }) => kind)).not.toContain('Secret')
  expect(JSON.stringify(objects)).toContain('["kubernetes","secret","trivet"]')
})

it('two aliases of the chart in a parent chart get separate objects, and each can be disabled', async () => {
  const parent = await temporaryDirectory()
  await cp(chart, join(parent, 'charts/trivet'), { recursive: true })
  const aliases = ['sessions', 'featureFlags', 'off_line']
  const dependencies = aliases.map((alias) => ({
    name: 'trivet',
    version: '>=0.0.0',
    alias,
    condition: `${alias}.enabled`,
  }))
  await writeFile(
    join(parent, 'Chart.yaml'),
    JSON.stringify({ apiVersion: 'v2', name: 'shop', version: '1.0.0', dependencies }),
  )
  const objects = parsed(
    await $`helm template sessions ${parent} --set sessions.enabled=true,sessions.${withoutTls},featureFlags.${withoutTls},off_line.enabled=false`,
  )
  expect(new Set(objects.map(({ kind, metadata }) => `${kind}/${metadata.name}`)).size).toBe(objects.length)
  expect(
    objects.flatMap(({ kind, metadata }) => (kind === 'StatefulSet' ? metadata.name : [])).sort(),
  ).toEqual(['sessions-featureflags', 'sessions-sessions'])
})

it('the chart rejects a Helm release name that is too long, or that would give invalid node names', async () => {
  const template = (name: string) =>
    $`helm template ${name} ${chart} --set ${withoutTls},readReplicas=16,backup.enabled=true`
  for (const name of ['fix--login', '1st', 'v1.2', 'a'.repeat(34)])
    await expect(template(name)).rejects.toThrow('set fullnameOverride')
  for (const name of ['trivet-1', 'a'.repeat(33)]) {
    for (const { kind, metadata, data } of parsed(await template(name))) {
      expect(metadata.name.length).toBeLessThanOrEqual(/StatefulSet|CronJob/.test(kind) ? 52 : 63)
      if (kind === 'ConfigMap' && data !== undefined) await loaded(data['cluster.yml'])
    }
  }
})

it('the chart sets no user id on OpenShift, or on another platform that assigns user ids', async () => {
  const openShift = (values: string) =>
    $`helm template trivet ${chart} --api-versions security.openshift.io/v1 --set ${withoutTls},${values}`
  const ids = /runAsUser|runAsGroup|fsGroup:/
  expect(await openShift(allSwitches)).not.toMatch(ids)
  expect(await render(`${allSwitches},assignedUser=true`)).not.toMatch(ids)
  expect(await openShift('assignedUser=false')).toMatch(ids)
})

it('the chart can annotate every pod, including those of jobs, for a service mesh', async () => {
  const pods = podsIn(
    await render('backup.enabled=true,podAnnotations.mesh=node,jobs.podAnnotations.mesh=job'),
  )
  expect(pods.map(({ metadata }) => metadata.annotations.mesh).sort()).toEqual([
    ...Array(5).fill('job'),
    'node',
  ])
})

it('the chart stops all pods and jobs when replicas is 0', async () => {
  const values = 'replicas=0,readReplicas=1,backup.enabled=true'
  expect((await resource('StatefulSet', 'trivet-read', values)).spec.replicas).toBe(0)
  expect((await resource('CronJob', 'trivet-backup', values)).spec.suspend).toBe(true)
  expect(await render(values)).not.toContain('-setup')
})

it('the chart raises the memory limit to match a memory request that exceeds the default limit', async () => {
  const { spec } = await resource('StatefulSet', 'trivet', 'resources.requests.memory=1.5G')
  expect(spec.template.spec.containers[0].resources.limits.memory).toBe('1.5G')
})

it("the backup alert fires when no backup job has succeeded for too long, or when the job's metrics are missing", async ({
  skip,
}) => {
  skip(!isInstalled('promtool'), 'no promtool here')
  const { spec } = await resource('PrometheusRule', 'trivet', `${allCommon},backup.maxAgeHours=5`)
  expect(JSON.stringify(spec)).toContain('timestamp_seconds[5h])) > 5 * 3600')
  const job = '{namespace="default", cronjob="trivet-backup"}'
  const created = { series: `kube_cronjob_created${job}`, values: '0x200' }
  const succeeded = {
    series: `kube_cronjob_status_last_successful_time${job}`,
    values: '_x23 7200x107 39600x60',
  }
  const firing = 'count(ALERTS{alertname="TrivetBackupTooOld", alertstate="firing"}) or vector(0)'
  const alertTest = (input_series: readonly object[], countByHour: Record<number, number>) => ({
    interval: '5m',
    input_series,
    promql_expr_test: Object.entries(countByHour).map(([hour, value]) => ({
      expr: firing,
      eval_time: `${hour}h`,
      exp_samples: [{ labels: '{}', value }],
    })),
  })
  const tests = [
    alertTest([created, succeeded], { 1: 0, 7: 0, 8: 1, 12: 0 }),
    alertTest([created], { 5: 0, 6: 1 }),
    alertTest([], { 1: 1 }),
  ]
  const directory = await temporaryDirectory()
  await writeFile(join(directory, 'rules.yml'), JSON.stringify(spec))
  await writeFile(
    join(directory, 'test.yml'),
    JSON.stringify({ rule_files: ['rules.yml'], evaluation_interval: '5m', tests }),
  )
  await $`promtool test rules ${directory}/test.yml`
})

it.for([
  ['2999m', 0],
  ['3000m', 1],
  ['64', 4],
])(
  'the chart derives the number of client threads from the CPU request: %s gives %i',
  async ([cpu, threads]) => {
    expect(await render(`resources.requests.cpu=${cpu}`)).toContain(`threads: ${threads}\n`)
  },
)

it.for([
  'replicas=-1',
  'replica=5',
  'logins[0].name=a',
  'backup.remote=no-remote',
  'restore.claim=a,restore.remote=s3:b',
  'config.nodes.a=b',
  'tls.secretName=a,tls.issuer.name=b',
  'restoredVolumes.trivet-0=two words',
  'restoredVolumes.trivet-0=1',
])('the chart refuses an invalid Helm value: %s', async (values) => {
  await expect(render(values)).rejects.toThrow(/schema|exclude each other/)
})

it('the generated deployment files are current; `npm run manifests` writes them', async () => {
  for (const [path, text] of Object.entries(generatedFiles()))
    expect(await readFile(join(root, 'deploy', path), 'utf8'), path).toBe(text)
})

// The Helm chart without a Kubernetes: it is valid with each switch, and the files that follow from it are current.

import { spawnSync } from 'node:child_process'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import { parseAllDocuments } from 'yaml'
import { generatedFiles } from '../../scripts/manifests.ts'
import { loadConfig } from '../../src/node/config/config.ts'
import { temporaryDirectory } from '../cli/run.ts'
import { $ } from './commands.ts'
import { chart, root } from './places.ts'

/** Each switch, and a text that the manifests have only with it. */
const switches = {
  'replicas=5': 'trivet-4:',
  'readReplicas=2': 'trivet-read-1:',
  'existingSecret=mine': 'name: mine, key: admin',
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
    'storageClassName: fast',
  'config.limits.valueBytes=8388608': 'valueBytes: 8388608',
}

/** The two sources of a certificate exclude each other. */
const allSwitches = Object.keys(switches)
  .filter((values) => !values.startsWith('tls.secretName'))
  .join()

const isInstalled = (program: string) => spawnSync('which', [program]).status === 0
const hasTools = isInstalled('helm') && isInstalled('kubernetes-validate')
beforeEach(({ skip }) => skip(!hasTools, 'no helm or kubernetes-validate here'))

const rendered = new Map<string, Promise<string>>()

function render(values = 'replicas=3'): Promise<string> {
  const text = rendered.get(values) ?? $`helm template trivet ${chart} --set ${values}`
  rendered.set(values, text)
  return text
}

async function resources(values: string) {
  return parseAllDocuments(await render(values)).flatMap((document) => document.toJS() ?? [])
}

async function resource(kind: string, name: string, values: string) {
  return (await resources(values)).find((one) => one.kind === kind && one.metadata.name === name)
}

it.for(Object.entries(switches))('follows %s', async ([values, text]) => {
  expect(await render(values)).toContain(text)
  expect(await render()).not.toContain(text)
})

it('passes the linter of Helm and the schemas of Kubernetes with each switch, and with all', async () => {
  const all = [...Object.keys(switches), allSwitches]
  for (const values of ['replicas=3', allSwitches]) await $`helm lint --strict ${chart} --set ${values}`
  // Without duplicates, because the validator is slow. It has no schemas for the resources of operators.
  const known = (await Promise.all(all.map(resources)))
    .flat()
    .filter(({ apiVersion }) => !/coreos|cert-manager/.test(apiVersion))
  const path = join(await temporaryDirectory(), 'manifests.yaml')
  await writeFile(path, [...new Set(known.map((one) => JSON.stringify(one)))].join('\n---\n'))
  await $`kubernetes-validate --strict ${path}`
})

it('gives the voters a file without the read replicas, from which a cluster can start', async () => {
  const directory = await temporaryDirectory()
  const nodesOf = async (name: string) => {
    const text: string = (await resource('ConfigMap', name, allSwitches)).data['cluster.yml']
    const path = join(directory, name)
    await writeFile(path, text.replace(/\/tls\/tls\.\w+/g, path))
    const config = loadConfig(path, { TRIVET_SECRET: 's'.repeat(32), TRIVET_ADMIN_TOKEN: 'a'.repeat(32) })
    expect(config.foundingErrors).toEqual([])
    return config.nodes.map(({ id }) => id.replace('trivet-', '')).join(' ')
  }
  expect(await nodesOf('trivet')).toBe('0 1 2 3 4')
  expect(await nodesOf('trivet-read')).toBe('0 1 2 3 4 read-0 read-1')
})

it('restarts the pods for a setting, and not for their number', async () => {
  const pod = async (values: string) => (await resource('StatefulSet', 'trivet', values)).spec.template
  for (const values of ['replicas=5', 'readReplicas=2', 'backup.enabled=true', 'monitoring.enabled=true'])
    expect(await pod(values)).toEqual(await pod('replicas=3'))
  expect(await pod('config.limits.valueBytes=8388608')).not.toEqual(await pod('replicas=3'))
})

it('gives only the pods with a restored volume their label', async () => {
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
  ['restoredVolumes.trivet-0=a,replicas=1', 'the only voter cannot catch up'],
])('refuses %s and says why', async ([values, reason]) => {
  await expect(render(values)).rejects.toThrow(reason)
})

it('takes the values of 0.3.0, which have no restoredVolumes', async () => {
  expect(await render('restoredVolumes=null')).not.toContain('TRIVET_RESTORED')
})

it.for([
  ['2999m', 0],
  ['3000m', 1],
  ['64', 4],
])('turns a request of %s cores into %i threads', async ([cpu, threads]) => {
  expect(await render(`resources.requests.cpu=${cpu}`)).toContain(`threads: ${threads}\n`)
})

it.for([
  'replicas=0',
  'replica=5',
  'config.nodes.a=b',
  'tls.secretName=a,tls.issuer.name=b',
  'restoredVolumes.trivet-0=two words',
  'restoredVolumes.trivet-0=1',
])('refuses %s', async (values) => {
  await expect(render(values)).rejects.toThrow(/schema|exclude each other/)
})

it('has current generated files; `npm run manifests` writes them', async () => {
  for (const [path, text] of Object.entries(generatedFiles()))
    expect(await readFile(join(root, 'deploy', path), 'utf8'), path).toBe(text)
})

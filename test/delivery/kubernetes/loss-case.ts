// The case in which all volumes are lost. It runs the commands that docs/kubernetes.md prints.

import assert from 'node:assert/strict'
import { mkdtemp, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { blocksOf } from '../../support/manual-blocks.ts'
import { run, say, until } from './commands.ts'
import { type Installation, withoutTls } from './installation.ts'
import { chart, releases, root } from './places.ts'

const voters = ['trivet-0', 'trivet-1', 'trivet-2']

/**
 * Upgrades a cluster of 0.8.0, which then has the mark. All volumes are lost twice. A backup is restored the
 * first time, and a new cluster begins the second time.
 */
export async function loss(trivet: Installation): Promise<void> {
  await trivet.installRelease(releases['0.8.0'], 'backup.enabled=true')
  await trivet.exec('trivet-0', 'trivet set greeting saved')
  const before = await trivet.processes()
  await assert.rejects(trivet.upgrade('image.tag='), /Without TLS.*tls\.insecure=true/)
  assert.deepEqual(await trivet.restartedSince(before), [])
  await trivet.upgrade('image.tag=', withoutTls)
  await trivet.backUp('first')
  await expectNarrowRights(trivet)

  await loseAllVolumes(trivet)
  await trivet.helm`upgrade trivet ${chart} --reuse-values --no-hooks`
  await expectWaiting(trivet)
  const values = join(await mkdtemp(join(tmpdir(), 'values-')), 'your-values.yaml')
  await writeFile(values, await trivet.helm`get values trivet --output yaml`)
  await follow(trivet, 'Restore a backup', (text) =>
    text.replace('your-values.yaml', values).replace(/restore\.remote=\S+/, 'restore.claim=trivet-backups'),
  )
  assert.match(await trivet.exec('trivet-0', 'trivet get greeting'), /^saved/)

  await loseAllVolumes(trivet)
  const waiting = await trivet.processes()
  await follow(trivet, 'Begin a new, empty cluster')
  await trivet.expectMembers(3)
  assert.deepEqual(await trivet.restartedSince(waiting), [])
  await using admin = await trivet.admin()
  assert.equal(await admin.store('default').exists('greeting'), false)
  const [store] = await admin.stores()
  assert.equal(store?.historyBytes, 512 * 2 ** 20)
  await until('the new mark', async () =>
    assert.match(await trivet.kubectl`get configmap trivet-bootstrapped -o jsonpath={.data}`, /bootstrapped/),
  )
  say('the new cluster is empty, and has its mark')
}

async function expectNarrowRights(trivet: Installation): Promise<void> {
  const account = `system:serviceaccount:${trivet.namespace}:trivet`
  const rights = await trivet.kubectl`auth can-i --list --as ${account}`
  const rows = rights.split('\n').filter((row) => /^(configmaps|secrets)/.test(row))
  assert.match(rows.join(), /^configmaps +\[\] +\[trivet-bootstrapped\] +\[get patch\]$/)
}

/** Leaves the release as it is, so its pods come back with empty volumes. */
async function loseAllVolumes(trivet: Installation): Promise<void> {
  await trivet.kubectl`scale statefulset trivet --replicas 0`
  await trivet.untilNoPods()
  await trivet.kubectl`delete pvc ${voters.map((pod) => `data-${pod}`)}`
  await trivet.kubectl`scale statefulset trivet --replicas 3`
  await expectWaiting(trivet)
  say(await trivet.exec('trivet-0', 'trivet status 2>&1 || true'))
}

async function expectWaiting(trivet: Installation): Promise<void> {
  for (const pod of voters) {
    await trivet.logged(pod, /has run before: .* ConfigMap trivet-bootstrapped/)
    assert.equal((await fetch(`${trivet.url(`${pod}.trivet`)}/readyz`)).status, 503)
  }
}

/** Runs the commands below a heading of the manual, in the namespace of the installation. */
async function follow(trivet: Installation, heading: string, edit = (text: string) => text): Promise<void> {
  const blocks = blocksOf('docs/kubernetes.md').filter((block) => block.heading === heading)
  assert.notDeepEqual(blocks, [], heading)
  const script = edit(blocks.map(({ text }) => text).join(''))
  say(script)
  const inNamespace = ['helm', 'kubectl'].map(
    (name) => `${name}() { command ${name} --namespace ${trivet.namespace} "$@"; }`,
  )
  await run(['sh', '-ec', [...inNamespace, script].join('\n')], { cwd: root })
}

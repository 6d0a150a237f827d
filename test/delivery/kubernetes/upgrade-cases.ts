// Test cases that upgrade from an earlier release and roll back. They follow "Upgrade with Helm" in
// docs/kubernetes.md, and "From 0.7.7 or earlier" in docs/deploying.md.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { cp, mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { version } from '../../../src/runtime/version.ts'
import { commandVersion, previousCommandVersion } from '../../../src/store/model/features.ts'
import { $, say, until } from './commands.ts'
import { type Installation, withoutTls } from './installation.ts'
import { chart, releases, root } from './places.ts'

const previous = releases['0.8.0']
const tooOldRelease = releases['0.7.7']

const voters = ['trivet-0', 'trivet-1', 'trivet-2']

/** What the nodes of a release with the previous command version report. */
const original = { wayBack: 'closed', commandVersion: previousCommandVersion, holders: [] }
const finished = { wayBack: 'closed', commandVersion, holders: [] }

/** The edits of kustomization.yaml that the manual describes. */
const acceptPlainHttp = '/- Without TLS/d'
const withHold = 's/^# patches:/patches:/'

/**
 * Upgrades in place from the image and the Kustomize files of 0.8.0 to the current ones, first as a held
 * upgrade and then without the hold.
 */
export async function upgrade(trivet: Installation): Promise<void> {
  await createSecret(trivet)
  await applyKustomization(trivet, previous.checkout, `s/newTag: "[^"]*"/newTag: "${previous.tag}"/`)
  await trivet.rollout()
  const load = await trivet.startLoad()
  await expectImage(trivet, previous.tag)

  await assert.rejects(applyKustomization(trivet, root, withHold), /Without TLS tokens cross the network/)
  await applyKustomization(trivet, root, `${acceptPlainHttp}; ${withHold}`)
  await trivet.rollout()
  await expectImage(trivet, version)
  await expectStatus(trivet, { wayBack: 'open', holders: voters })
  await applyKustomization(trivet, root, acceptPlainHttp)
  await trivet.rollout()
  await expectStatus(trivet, finished)
  await trivet.expectMembers(3)
  await applyKustomization(trivet, root, acceptPlainHttp)
  assert.match(await trivet.kubectl`get configmap trivet-bootstrapped -o jsonpath={.data}`, /bootstrapped/)
  await load.finish()
}

/**
 * Rolls back a held upgrade, repeats it, and finishes it. A later rollback to the held Helm revision must do
 * no harm.
 */
export async function rollback(trivet: Installation): Promise<void> {
  const held = {
    wayBack: 'open',
    commandVersion: previousCommandVersion,
    holders: [...voters, 'trivet-read-0'],
  }
  await trivet.installRelease(previous, 'readReplicas=1', 'config.threads=2')
  const load = await trivet.startLoad()
  const expectStage = async (tag: string, status: Status): Promise<void> => {
    await trivet.expectMembers(3, 1)
    await expectImage(trivet, tag)
    await expectStatus(trivet, status)
    await load.progress(50)
  }
  await expectStage(previous.tag, original)

  await trivet.upgrade('image.tag=', 'holdUpgrade=true', withoutTls)
  await expectStage(version, held)
  say('helm rollback')
  await trivet.helm`rollback trivet --wait --timeout 10m`
  await expectStage(previous.tag, original)

  await trivet.upgrade('image.tag=', 'holdUpgrade=true', withoutTls)
  await expectStage(version, held)
  await trivet.upgrade('holdUpgrade=false')
  await expectStage(version, finished)
  say('helm rollback, to the held revision')
  await trivet.helm`rollback trivet --wait --timeout 10m`
  await expectStage(version, finished)
  await load.finish()
}

/** Lets Helm roll back a held upgrade whose setup job fails after all pods have been upgraded. */
export async function failure(trivet: Installation): Promise<void> {
  await trivet.installRelease(previous, 'backup.enabled=true')
  const load = await trivet.startLoad()
  await using admin = await trivet.admin()
  // The setup job fails because the Secret keeps the old value.
  await admin.rotateToken('backup')
  await assert.rejects(
    trivet.helm`upgrade trivet ${chart} --reuse-values --rollback-on-failure --timeout 5m --set image.tag=,holdUpgrade=true,${withoutTls}`,
    /has been rolled back.*trivet-setup/s,
  )
  await trivet.expectMembers(3)
  await expectImage(trivet, previous.tag)
  await load.finish()
}

/** Helm refuses an upgrade from 0.7.7, and the way through 0.8.0 needs no outage. */
export async function tooOld(trivet: Installation): Promise<void> {
  await trivet.installRelease(tooOldRelease)
  const load = await trivet.startLoad()
  const before = await trivet.processes()
  const refusal = await trivet.upgrade('holdUpgrade=true', withoutTls).catch(String)
  say(String(refusal))
  assert.match(String(refusal), /run trivet:0\.7\.7, .* first finish an upgrade to image\.tag=0\.8\.0/)
  assert.deepEqual(await trivet.restartedSince(before), [])

  await trivet.upgrade(`image.tag=${previous.tag}`, withoutTls)
  await expectStatus(trivet, original)
  await trivet.upgrade('image.tag=')
  await trivet.expectMembers(3)
  await expectImage(trivet, version)
  await load.finish()
}

/**
 * Nothing can refuse manifests that are only applied. So the rollout from 0.7.7 stalls at its first pod, which
 * names the step, while the other pods serve.
 */
export async function tooOldKustomize(trivet: Installation): Promise<void> {
  await createSecret(trivet)
  await applyKustomization(trivet, tooOldRelease.checkout)
  await trivet.rollout()
  const load = await trivet.startLoad()
  const before = await trivet.processes()
  await applyKustomization(trivet, root, acceptPlainHttp)
  say(await trivet.logged('trivet-2', /[^"]*0\.7\.7[^"]*stop all nodes[^"]*/))
  await load.progress(100)
  assert.deepEqual(await trivet.restartedSince(before), ['trivet-2'])
  await load.stopWithoutErrors()

  await trivet.kubectl`scale statefulset trivet --replicas 0`
  await trivet.untilNoPods()
  await applyKustomization(trivet, root, acceptPlainHttp)
  await trivet.expectMembers(3)
  await expectImage(trivet, version)
  await expectStatus(trivet, finished)
  await load.expectKept(load.acknowledged)
}

async function createSecret(trivet: Installation): Promise<void> {
  const literals = ['secret', 'admin'].map(
    (key) => `--from-literal=${key}=${randomBytes(32).toString('hex')}`,
  )
  await trivet.kubectl`create secret generic trivet ${literals}`
}

/** Applies the Kustomize files of a checkout, after editing kustomization.yaml with the sed script `edit`. */
async function applyKustomization(trivet: Installation, checkout: string, edit = ''): Promise<void> {
  const copy = await mkdtemp(join(tmpdir(), 'kustomize-'))
  await cp(join(checkout, 'deploy/kubernetes'), copy, { recursive: true })
  await $`sed -i ${edit} ${copy}/kustomization.yaml`
  say(await trivet.kubectl`apply -k ${copy}`)
}

/** Checks that every node runs the image with this tag, and that none has crashed. */
async function expectImage(trivet: Installation, tag: string): Promise<void> {
  const columns = 'custom-columns=:.spec.containers[0].image,:.status.containerStatuses[0].restartCount'
  const table = await trivet.kubectl`get pods -l ${'app in (trivet,trivet-read)'} --no-headers -o ${columns}`
  const rows = table.trim().replace(/ +/g, ' ').split('\n')
  assert.deepEqual(new Set(rows), new Set([`trivet:${tag} 0`]))
  say(`all nodes run trivet:${tag}`)
}

type Status = {
  readonly wayBack: string
  readonly commandVersion?: number
  readonly holders: readonly string[]
}

/** Waits until `trivet status` reports this upgrade status. */
async function expectStatus(trivet: Installation, expected: Status): Promise<void> {
  await until(`the status ${JSON.stringify(expected)}`, async () => {
    const { upgrade: actual } = JSON.parse(await trivet.exec('trivet-0', 'trivet status --json'))
    const holders = actual.holders.map(({ id }: { readonly id: string }) => id).sort()
    assert.deepEqual(holders, expected.holders)
    assert.partialDeepStrictEqual({ ...actual, holders }, expected)
  })
  say(await trivet.exec('trivet-0', 'trivet status --check 2>&1'))
}

// Test cases that upgrade from an earlier release and roll back. They follow "Upgrade with Helm" in
// docs/upgrading.md and docs/reference/old-upgrades.md.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { cp, mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { version } from '../../../src/runtime/version.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { $, say, until } from './commands.ts'
import type { Installation } from './installation.ts'
import { chart, releases, root } from './places.ts'

const previous = releases['0.5.0']
const previousCommandVersion = 10

const voters = ['trivet-0', 'trivet-1', 'trivet-2']

/**
 * Upgrades in place from the image and the Kustomize files of 0.2.0 to the current ones, first as a held
 * upgrade and then without the hold.
 */
export async function upgrade(trivet: Installation): Promise<void> {
  const { commit, checkout } = releases['0.2.0']
  const literals = ['secret', 'admin'].map(
    (key) => `--from-literal=${key}=${randomBytes(32).toString('hex')}`,
  )
  await trivet.kubectl`create secret generic trivet ${literals}`
  await applyKustomization(trivet, checkout, `s/newTag: "[^"]*"/newTag: ${commit}/`)
  const load = await trivet.startLoad()
  await expectImage(trivet, commit)

  await applyKustomization(trivet, root, 's/^# patches:/patches:/')
  await expectImage(trivet, version)
  await expectStatus(trivet, { wayBack: 'open', holders: voters })
  await applyKustomization(trivet, root, '')
  await expectStatus(trivet, { wayBack: 'closed', commandVersion, holders: [] })
  await trivet.expectMembers(3)
  await load.finish()

  say('scaled to 0 and back')
  await trivet.kubectl`scale statefulset trivet --replicas 0`
  await trivet.untilNoPods()
  await trivet.kubectl`scale statefulset trivet --replicas 3`
  await trivet.expectMembers(3)
  await load.expectKept(load.acknowledged)
}

/**
 * Rolls back a held upgrade, repeats it, and finishes it. A later rollback to the held Helm revision must do
 * no harm.
 */
export async function rollback(trivet: Installation): Promise<void> {
  const original = { wayBack: 'closed', commandVersion: previousCommandVersion, holders: [] }
  const held = {
    wayBack: 'open',
    commandVersion: previousCommandVersion,
    holders: [...voters, 'trivet-read-0'],
  }
  const finished = { wayBack: 'closed', commandVersion, holders: [] }
  await trivet.installRelease(previous, 'readReplicas=1', 'config.threads=2')
  const load = await trivet.startLoad()
  const expectStage = async (tag: string, status: Status): Promise<void> => {
    await trivet.expectMembers(3, 1)
    await expectImage(trivet, tag)
    await expectStatus(trivet, status)
    await load.progress(50)
  }
  await expectStage(previous.commit, original)

  await trivet.upgrade('image.tag=', 'holdUpgrade=true')
  await expectStage(version, held)
  say('helm rollback')
  await trivet.helm`rollback trivet --wait --timeout 10m`
  await expectStage(previous.commit, original)

  await trivet.upgrade('image.tag=', 'holdUpgrade=true')
  await expectStage(version, held)
  await trivet.upgrade('holdUpgrade=false')
  await expectStage(version, finished)
  say('helm rollback, to the held revision')
  await trivet.helm`rollback trivet --wait --timeout 10m`
  await expectStage(version, finished)
  await load.finish()
}

/**
 * Lets Helm roll back an upgrade whose setup job fails. That works for a held upgrade. Without the hold, pods
 * crash until the next upgrade.
 */
export async function failure(trivet: Installation): Promise<void> {
  await trivet.installRelease(previous, 'backup.enabled=true')
  const load = await trivet.startLoad()
  await using admin = await trivet.admin()
  // Rotates the token while the Secret keeps the old value, so that the setup job fails after all pods have
  // been upgraded.
  const { secret } = await admin.rotateToken('backup')
  const failToUpgrade = async (values: string): Promise<string> => {
    say(`helm upgrade --rollback-on-failure ${values}`)
    const outcome =
      await trivet.helm`upgrade trivet ${chart} --reuse-values --rollback-on-failure --timeout 2m --set ${values}`.catch(
        String,
      )
    say(outcome)
    return outcome
  }
  assert.match(await failToUpgrade('image.tag=,holdUpgrade=true'), /has been rolled back.*trivet-setup/s)
  await trivet.expectMembers(3)
  await expectImage(trivet, previous.commit)

  assert.match(await failToUpgrade('image.tag='), /error occurred while rolling back.*trivet-setup/s)
  await untilCrashed(trivet, 'trivet-2')
  await load.stopWithoutErrors()
  say('two pods serve on; now the machine of trivet-0 fails')
  await trivet.kubectl`delete pod trivet-0 --grace-period 1`
  await untilCrashed(trivet, 'trivet-0')

  await trivet.kubectl`patch secret trivet -p ${JSON.stringify({ stringData: { backup: secret } })}`
  await trivet.helm`upgrade trivet ${chart} --reuse-values --set image.tag= --no-hooks`
  await trivet.kubectl`delete pod trivet-0 trivet-2 --wait=false`
  await trivet.rollout()
  await trivet.expectMembers(3)
  await expectImage(trivet, version)
  await load.expectKept(load.acknowledged)
}

/** Applies the Kustomize files of a checkout, after editing kustomization.yaml with the sed script `edit`. */
async function applyKustomization(trivet: Installation, checkout: string, edit: string): Promise<void> {
  const copy = await mkdtemp(join(tmpdir(), 'kustomize-'))
  await cp(join(checkout, 'deploy/kubernetes'), copy, { recursive: true })
  await $`sed -i ${edit} ${copy}/kustomization.yaml`
  say(await trivet.kubectl`apply -k ${copy}`)
  await trivet.rollout()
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

async function untilCrashed(trivet: Installation, pod: string): Promise<void> {
  const log = await until(`a crash of ${pod}`, () => trivet.kubectl`logs ${pod} --previous --tail 1`)
  say(`${pod} crashes: ${log}`)
}

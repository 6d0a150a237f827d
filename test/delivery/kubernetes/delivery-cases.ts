// Test cases for the ways to deliver the chart: as rendered manifests, as a dependency, after a token
// rotation, and with object storage.

import assert from 'node:assert/strict'
import { cp, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connect } from '../../../src/sdk/index.ts'
import { run, say, until, words } from './commands.ts'
import { type Installation, withoutTls } from './installation.ts'
import { chart, releases } from './places.ts'
import { assignedId, assignUserIds, startStorage } from './platform.ts'

/**
 * Applies the rendered chart under a platform-assigned user id. After all volumes are lost, it applies the
 * chart three times with a restore, as Argo CD would.
 */
export async function rendered(trivet: Installation): Promise<void> {
  await assignUserIds(trivet)
  const apply = async (...values: readonly string[]) => {
    const input = await trivet.render('assignedUser=true', 'backup.enabled=true', ...values)
    const applied = await run(words`kubectl apply -f -`, { input })
    const [job = ''] = /job\S+-setup/.exec(applied) ?? []
    await trivet.kubectl`wait --for condition=Complete ${job} --timeout 10m`
    const log = (await trivet.kubectl`logs ${job}`).replace(/^waiting .*\n/gm, '')
    // Deletes the finished job, which would otherwise stay for ten minutes and not run again.
    await trivet.kubectl`delete ${job}`
    say(`helm template ${values.join(' ')} | kubectl apply\n${log}`)
    await trivet.expectMembers(3)
    return log
  }
  assert.match(await apply(), /created the token backup/)
  assert.equal(await trivet.exec('trivet-0', 'id -u'), `${assignedId}\n`)
  await trivet.exec('trivet-0', 'trivet set greeting saved')
  await trivet.backUp('first')
  const secret = await trivet.secret('admin')
  await trivet.kubectl`delete statefulset trivet`
  await trivet.kubectl`delete pvc -l app=trivet`
  await trivet.untilNoPods()
  await trivet.deleteMark()

  assert.match(await apply('restore.claim=trivet-backups'), /^restored 1 key/m)
  assert.match(await trivet.exec('trivet-0', 'trivet get greeting && trivet set greeting newer'), /^saved/)
  const before = await trivet.processes()
  for (const _ of [2, 3]) {
    await trivet.kubectl`delete jobs --all`
    assert.match(await apply('restore.claim=trivet-backups'), /^skipped the restore[^\n]*\n$/)
  }
  assert.match(await trivet.exec('trivet-0', 'trivet get greeting'), /^newer/)
  assert.equal(await trivet.secret('admin'), secret)
  assert.deepEqual(await trivet.restartedSince(before), [])
  say(`no pod has restarted, the Secret and the newer value have stayed, and the user is ${assignedId}`)
}

/**
 * Rotates a token on three 0.8.0 nodes under load. The upgrades to the current chart must keep the leaked
 * secret invalid.
 */
export async function rotation(trivet: Installation): Promise<void> {
  await trivet.installRelease(releases['0.8.0'], 'backup.enabled=true')
  const load = await trivet.startLoad()
  const leaked = await trivet.secret('backup')
  assert.equal(await trivet.statusOf(leaked), 200)
  await using admin = await trivet.admin()
  const { secret } = await admin.rotateToken('backup')
  await assert.rejects(trivet.upgrade(withoutTls), /trivet-setup/)
  say(await trivet.logged('job/trivet-setup', /The key "backup".*/))
  assert.deepEqual([await trivet.statusOf(leaked), await trivet.statusOf(secret)], [401, 200])
  await trivet.kubectl`patch secret trivet -p ${JSON.stringify({ stringData: { backup: secret } })}`
  await trivet.upgrade(withoutTls)
  await trivet.backUp('rotated')
  assert.deepEqual([await trivet.statusOf(leaked), await trivet.statusOf(secret)], [401, 200])
  say('the leaked secret gets 401, and the new one 200')
  await load.finish()
}

/**
 * An application's chart depends on the first released chart under one alias. It upgrades with all pods stopped,
 * and adds a second alias, which restores a backup of the first.
 */
export async function aliases(trivet: Installation): Promise<void> {
  const parent = await mkdtemp(join(tmpdir(), 'shop-'))
  const deliver = async (from: string, names: readonly string[], ...values: readonly string[]) => {
    await rm(join(parent, 'charts'), { recursive: true, force: true })
    await cp(from, join(parent, 'charts/trivet'), { recursive: true })
    const dependencies = names.map((alias) => ({ name: 'trivet', version: '>=0.0.0', alias }))
    await writeFile(
      join(parent, 'Chart.yaml'),
      JSON.stringify({ apiVersion: 'v2', name: 'shop', version: '1.0.0', dependencies }),
    )
    const all = [
      ...names.map((name) => `${name}.replicas=1,${name}.resources.requests.cpu=250m`),
      ...(from === chart ? names.map((name) => `${name}.${withoutTls}`) : []),
      ...values,
    ].join()
    await trivet.helm`upgrade --install shop ${parent} --wait --timeout 10m --set ${all}`
  }
  await deliver(releases['0.3.0'].chart, ['sessions'], 'sessions.replicas=3')
  await trivet.exec('shop-trivet-0', 'trivet set greeting hello')
  await assert.rejects(deliver(chart, ['sessions']), /set fullnameOverride to shop-trivet/)
  const named = 'sessions.fullnameOverride=shop-trivet'
  const first = [named, 'sessions.replicas=3', 'sessions.backup.enabled=true']
  await assert.rejects(
    deliver(chart, ['sessions'], ...first),
    /replicas=0 and without holdUpgrade, and with replicas=3 once/,
  )
  await deliver(chart, ['sessions'], named, 'sessions.replicas=0')
  await until('the pods to end', async () => assert.equal(await trivet.kubectl`get pods -o name`, ''))
  await deliver(chart, ['sessions'], ...first)
  await trivet.backUp('first', 'shop-trivet')
  await deliver(
    chart,
    ['sessions', 'flags'],
    ...first,
    'flags.enabled=true',
    'flags.restore.claim=shop-trivet-backups',
  )
  assert.match(await trivet.exec('shop-flags-0', 'trivet get greeting && trivet delete greeting'), /^hello/)
  assert.match(await trivet.exec('shop-trivet-0', 'trivet get greeting'), /^hello/)
  say('shop-trivet has kept its key, and shop-flags is another cluster with a copy of it')
}

/**
 * Sends backups to S3 under a platform-assigned user id. Then all volumes and the Secret are lost, while a
 * client service keeps running.
 */
export async function storage(trivet: Installation): Promise<void> {
  await assignUserIds(trivet)
  using s3 = await startStorage(trivet)
  const values = [
    'assignedUser=true',
    'rclone.existingSecret=storage',
    'backup.enabled=true',
    'backup.remote=s3:backups/trivet',
    'backup.keep=2',
  ]
  await trivet.install(...values)
  const load = await trivet.startLoad()
  await using admin = await trivet.admin()
  const { secret: token } = await admin.mintToken({ name: 'api', stores: ['default'] })
  await using service = connect({ endpoints: [trivet.url()], token })
  const store = service.store('default')
  const onError = (error: unknown) => say(`the service waits: ${String(error)}`)
  await using registration = await store.register('services/api/a', '10.0.0.1:8080', { onError })
  // Writes enough data for a multipart upload.
  for (const at of Array(12).keys()) await store.set(`large/${at}`, new Uint8Array(1024 * 1024).fill(at))
  await trivet.backUp('first')
  await trivet.backUp('second')
  await load.finish()
  await trivet.backUp('third')
  const kept = await s3.rclone('lsl', 's3:backups/trivet')
  assert.match(kept, /^(.*Z\.backup\n){2}$/)
  say(kept)

  // The second restore takes a backup of a cluster that was itself restored.
  for (const loss of ['first', 'second']) {
    const lostAdmin = await trivet.secret('admin')
    await trivet.helm`uninstall trivet`
    await trivet.untilNoPods()
    await trivet.kubectl`delete jobs,pvc --all`
    await trivet.kubectl`delete secret trivet`
    await trivet.install(...values, 'restore.remote=s3:backups/trivet')
    await load.expectKept(load.acknowledged)
    await until('the registration', async () => assert(await store.exists(registration.key)))
    assert.deepEqual(
      new Uint8Array((await store.get('large/11')) ?? []),
      new Uint8Array(1024 * 1024).fill(11),
    )
    say('the service has registered again by itself')
    await expectOnlyNewAdmin(trivet, lostAdmin)
    await trivet.backUp(`after-${loss}`)
  }
}

/** Checks that a restore has left out the admin of the lost Secret, and rotates that of the current Secret. */
async function expectOnlyNewAdmin(trivet: Installation, lost: string): Promise<void> {
  const former = await trivet.secret('admin')
  assert.deepEqual([await trivet.statusOf(lost), await trivet.statusOf(former)], [401, 200])
  const list = await trivet.exec('trivet-0', 'trivet token list')
  assert.deepEqual(list.match(/^\S+(?= +admin )/gm), ['admin'])
  say(list)
  const admin = (await trivet.exec('trivet-0', 'trivet token rotate --self')).trim()
  await trivet.kubectl`patch secret trivet -p ${JSON.stringify({ stringData: { admin } })}`
  await trivet.kubectl`rollout restart statefulset/trivet`
  await trivet.rollout()
  assert.deepEqual([await trivet.statusOf(former), await trivet.statusOf(admin)], [401, 200])
}

// The test cases for operating Trivet on Kubernetes. They follow the recipes of docs/kubernetes.md.

import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { chown, cp, mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import tls from 'node:tls'
import { Redis } from 'ioredis'
import { version } from '../../../src/runtime/version.ts'
import { $, run, say, until, words } from './commands.ts'
import { aliases, rendered, rotation, storage } from './delivery-cases.ts'
import { imageName } from './images.ts'
import type { Installation } from './installation.ts'
import { volumePath } from './kubernetes.ts'
import { login } from './login-case.ts'
import { loss } from './loss-case.ts'
import { chart, type Release, releases, root } from './places.ts'
import { slowStart } from './slow-start-case.ts'
import { failure, rollback, tooOld, tooOldKustomize, upgrade } from './upgrade-cases.ts'

export const cases = {
  image,
  compose,
  install,
  upgrade,
  rollback,
  failure,
  'too-old': tooOld,
  'too-old-kustomize': tooOldKustomize,
  scale,
  missing,
  tls: withTls,
  replica,
  backup,
  loss,
  quorum,
  copies,
  snapshot,
  rendered,
  rotation,
  aliases,
  storage,
  login,
  'slow-start': slowStart,
}

export type CaseName = keyof typeof cases

/** For each case, the earlier releases whose images it needs in addition to the current image. */
export const releasesOfCase: Partial<Record<CaseName, readonly Release[]>> = {
  upgrade: [releases['0.8.0']],
  rollback: [releases['0.8.0']],
  failure: [releases['0.8.0']],
  'too-old': [releases['0.7.7'], releases['0.8.0']],
  'too-old-kustomize': [releases['0.7.7']],
  loss: [releases['0.8.0']],
  rotation: [releases['0.8.0']],
  aliases: [releases['0.3.0']],
}

const voters = ['trivet-0', 'trivet-1', 'trivet-2']

/** Checks that the image has exactly the production packages of the lock file, and the licences of its programs. */
async function image(): Promise<void> {
  type Locked = {
    readonly version: string
    readonly dev?: true
    readonly link?: true
    readonly os?: string[]
    readonly cpu?: string[]
  }
  const lock = JSON.parse(await readFile(join(root, 'package-lock.json'), 'utf8'))
  const wanted = Object.entries<Locked>(lock.packages)
    .filter(([path, { dev, link }]) => path !== '' && !dev && !link)
    .filter(
      ([, { os = ['linux'], cpu = [process.arch] }]) => os.includes('linux') && cpu.includes(process.arch),
    )
    .map(([path, locked]) => `${path}@${locked.version}`)
  const container = (await $`buildah from --pull-never ${imageName(version)}`).trim()
  const mounted = (await $`buildah mount ${container}`).trim()
  const home = join(mounted, 'opt/trivet/lib/node_modules/trivet')
  assert.match(await readFile(join(home, 'LICENSE'), 'utf8'), /Apache License/)
  assert.match(await readFile(join(mounted, 'usr/local/share/doc/node/LICENSE'), 'utf8'), /Node\.js/)
  assert.match(await readFile(join(mounted, 'usr/local/share/doc/rclone/LICENSE'), 'utf8'), /Nick Craig-Wood/)
  const found: string[] = []
  for (const file of await readdir(home, { recursive: true })) {
    const [, path] = /^((?:.*\/)?node_modules\/(?:@[^/]+\/)?[^/]+)\/package\.json$/.exec(file) ?? []
    if (path !== undefined)
      found.push(`${path}@${JSON.parse(await readFile(join(home, file), 'utf8')).version}`)
  }
  await $`buildah rm ${container}`
  assert.deepEqual(found.sort(), wanted.sort())
  say(`the ${found.length} packages of the image equal the lock file`)
}

/**
 * Runs the test of deploy/compose.yml. It needs its own namespaces, because containerd keeps the network
 * namespaces of its pods in the same directory.
 */
async function compose(): Promise<void> {
  const line =
    'mkdir -p /run/netns; mount -t tmpfs tmpfs /run/netns; ip link set lo up; npm run --silent test:image'
  const command = words`env NO_COLOR=1 TRIVET_TEST_IMAGE=${imageName(version)} unshare --net --mount sh -ec ${line}`
  say((await run(command, { cwd: root })).replace(/\n+/g, '\n'))
}

/**
 * Installs the chart with its defaults, checks its notes and its Helm test, and disrupts its pods in several
 * ways.
 */
async function install(trivet: Installation): Promise<void> {
  const notes = await trivet.install()
  const firstCall = notes.split('\n').filter((line) => line.startsWith('  kubectl'))
  assert.match(await $`sh -ec ${firstCall.join('\n')}`, /hello\n?$/)
  assert.match(await trivet.helm`test trivet`, /Phase: +Succeeded/)
  say('the first call of the notes and helm test succeed')
  const load = await trivet.startLoad()

  const before = await trivet.processes()
  const secret = await trivet.secret('admin')
  await trivet.upgrade()
  assert.equal(await trivet.secret('admin'), secret)
  assert.deepEqual(await trivet.restartedSince(before), [])

  for (const line of (await trivet.kubectl`logs trivet-0`).trim().split('\n'))
    assert.match(JSON.parse(line).time, /^\d{4}-\d\d-\d\dT/)
  const directory = await trivet.directoryOf('data-trivet-0')
  assert(!existsSync(join(directory, 'node/node.log')))
  await trivet.exec(
    'trivet-0',
    'trivet backup - | trivet restore - --store default --prefix greeting --into copy',
  )
  assert.match(await trivet.exec('trivet-0', 'trivet get greeting --store copy'), /^hello/)
  say('the log is JSON with dates, and one store is restored from a pipe')

  // When the volume's root has another owner, the kubelet gives the group access to every file, including the
  // peer key.
  await chown(directory, 0, 0)
  await trivet.kubectl`patch secret trivet --type json -p ${'[{"op":"remove","path":"/data/admin"}]'}`
  await trivet.upgrade('config.log.level=info')
  assert.deepEqual(await trivet.restartedSince(before), voters)
  say('all pods have restarted without the admin token, one on a volume of another group')
  await trivet.helm`rollback trivet 1 --wait --timeout 10m`
  assert.equal(await trivet.secret('admin'), '')
  say('a rollback has not brought the token back')
  await load.finish()
  await trivet.helm`uninstall trivet`
  await trivet.untilNoPods()
}

async function scale(trivet: Installation): Promise<void> {
  await trivet.install()
  const load = await trivet.startLoad()
  const before = await trivet.processes()
  await trivet.upgrade('replicas=5')
  await trivet.expectMembers(5)
  // Makes the highest pod the leader before scaling down, because a leader must be able to remove itself.
  await trivet.exec('trivet-0', 'trivet leader trivet-4 --timeout 1m')
  await trivet.upgrade('replicas=3')
  await trivet.expectMembers(3)
  say('and again, on the volumes of the removed members')
  await trivet.upgrade('replicas=5')
  await trivet.expectMembers(5)
  assert.deepEqual(await trivet.restartedSince(before), [])
  say('no other pod has restarted; now down together with a rollout')
  await trivet.upgrade('replicas=3', 'config.log.level=info')
  await trivet.expectMembers(3)
  assert.deepEqual(await trivet.restartedSince(before), voters)
  await load.finish()
}

/** Starts a rollout while a member has lost its volume, and follows the recipe that replaces the member. */
async function missing(trivet: Installation): Promise<void> {
  await trivet.install()
  const load = await trivet.startLoad()
  await trivet.kubectl`delete pvc data-trivet-0 --wait=false`
  await trivet.kubectl`delete pod trivet-0`
  const replace = await trivet.logged('trivet-0', /trivet member replace [^'`]+/)
  const before = await trivet.processes()
  say('trivet-0 has lost its volume; kubectl rollout restart')
  await trivet.kubectl`rollout restart statefulset/trivet`
  say(`trivet-2: ${await trivet.logged('trivet-2', /not stopping yet[^"]*trivet-0 is not ready/)}`)
  await load.progress(200)
  assert.deepEqual(await trivet.restartedSince(before), [])
  say(`200 writes later no pod has stopped; ${replace}`)
  // The command does not wait, because the rollout continues at once and ends this pod too.
  await trivet.exec('trivet-0', `${replace} --no-wait`)
  await trivet.rollout()
  await trivet.expectMembers(3)
  assert.deepEqual(await trivet.restartedSince(before), voters)
  await load.finish()
}

/**
 * Enables TLS from a Secret, and checks everything that must then use TLS: probes, joining, jobs, Redis,
 * metrics and a rollout.
 */
async function withTls(trivet: Installation): Promise<void> {
  const files = await mkdtemp(join(tmpdir(), 'tls-'))
  const { namespace } = trivet
  const names = ['trivet-client', `trivet-client.${namespace}.svc`, `*.trivet.${namespace}.svc`]
  await $`openssl req -x509 -newkey rsa:2048 -nodes -days 1 -subj /CN=trivet -keyout ${files}/tls.key -out ${files}/tls.crt
    -addext subjectAltName=${names.map((name) => `DNS:${name}`).join()}`
  await cp(join(files, 'tls.crt'), join(files, 'ca.crt'))
  await trivet.kubectl`create secret generic certificate --from-file ${files}`
  tls.setDefaultCACertificates([await readFile(join(files, 'ca.crt'), 'utf8')])
  trivet.scheme = 'https'
  const switches = ['redis.enabled', 'networkPolicy.enabled', 'spreadOverZones'].map((name) => `${name}=true`)
  await trivet.install('tls.secretName=certificate', 'tls.insecure=false', 'replicas=1', ...switches)
  const load = await trivet.startLoad()
  await trivet.upgrade('replicas=3')
  await trivet.expectMembers(3)
  // The PodMonitor and the alerts are disabled, because this Kubernetes has no Prometheus Operator.
  await trivet.upgrade('monitoring.enabled=true', 'monitoring.podMonitor=false', 'monitoring.alerts=false')
  await trivet.upgrade('config.threads=2')
  await trivet.expectMembers(3)
  assert.match(await trivet.helm`test trivet`, /Phase: +Succeeded/)

  const headers = { authorization: `Bearer ${await trivet.secret('monitor')}` }
  assert.match(await (await fetch(`${trivet.url()}/metrics`, { headers })).text(), /^trivet_ready\b.* 1$/m)
  assert.equal((await fetch(`${trivet.url()}/v1/stores/default/keys/k`, { headers })).status, 403)
  await assert.rejects(fetch(`${trivet.url().replace('https', 'http')}/livez`))
  const host = new URL(trivet.url()).hostname
  const redis = new Redis({
    host,
    port: 6379,
    password: await trivet.secret('admin'),
    tls: { servername: host },
  })
  assert.equal(await redis.incr('by-redis').finally(() => redis.disconnect()), 1)
  say('Redis and the monitor token work over TLS, and plain HTTP is refused')
  await load.finish()
}

async function replica(trivet: Installation): Promise<void> {
  await trivet.install('readReplicas=1')
  await trivet.expectMembers(3, 1)
  const before = await trivet.processes()
  const through = await trivet.startLoad('trivet-read-client')
  await trivet.upgrade('readReplicas=2')
  await trivet.expectMembers(3, 2)
  await trivet.kubectl`delete statefulset trivet-read --cascade=orphan`
  await through.progress(100)
  await trivet.expectMembers(3, 2)
  say('the read replicas have outlived their StatefulSet')
  await trivet.upgrade()
  await trivet.expectMembers(3, 2)
  await through.finish()
  assert.deepEqual(await trivet.restartedSince(before), [])
  const load = await trivet.startLoad()
  await trivet.upgrade('readReplicas=0')
  await trivet.expectMembers(3)
  assert.deepEqual(await trivet.restartedSince(before), ['trivet-read-0'])
  await load.finish()
}

/**
 * Makes scheduled backups. Then all volumes are lost, and the job backs up a new, empty cluster. A new
 * installation with a new Secret restores the last good backup.
 */
async function backup(trivet: Installation): Promise<void> {
  const values = ['backup.enabled=true', 'backup.keep=2']
  await trivet.install(...values)
  const directory = await trivet.directoryOf('trivet-backups')
  await trivet.backUp('older')
  const [older = ''] = await readdir(directory)
  await trivet.backUp('old')
  const load = await trivet.startLoad()
  await load.progress(50)
  const saved = load.acknowledged
  await trivet.upgrade('backup.schedule=* * * * *')
  await until('a scheduled backup', async () => {
    const names = await readdir(directory)
    assert(names.length === 2 && !names.includes(older))
  })
  await load.finish()

  const loseVolumes = async () => {
    await trivet.untilNoPods()
    for (const pod of voters)
      await rm(join(await trivet.directoryOf(`data-${pod}`), 'node'), { recursive: true })
  }
  await trivet.upgrade('backup.schedule=0 0 29 2 *', 'replicas=0')
  await trivet.kubectl`delete jobs --all`
  await loseVolumes()
  const good = (await readdir(directory)).filter((name) => name.endsWith('.backup')).sort()
  await trivet.deleteMark()
  await trivet.upgrade('replicas=3')
  for (const night of [1, 2, 3]) await trivet.backUp(`empty-${night}`)
  const files = (await readdir(directory)).sort()
  say(`backups: ${files.join(' ')}`)
  assert.deepEqual(files.slice(0, -2), good)

  await trivet.helm`uninstall trivet`
  await loseVolumes()
  await trivet.kubectl`delete secret trivet`
  await assert.rejects(trivet.install(...values), /The volume data-trivet-0 exists/)
  await trivet.kubectl`delete pvc -l app=trivet`
  await assert.rejects(trivet.install(...values, 'restore.claim=trivet-backups'), /trivet-setup/)
  assert.match(await trivet.kubectl`logs job/trivet-setup`, /different clusters.*restore\.file/)
  await trivet.upgrade(`restore.file=${good.at(-1)}`)
  await load.expectKept(saved)
  await trivet.backUp('with-the-new-token')
}

/** Loses two of three volumes, and follows the recipe that recovers from the third. */
async function quorum(trivet: Installation): Promise<void> {
  await trivet.install()
  const load = await trivet.startLoad()
  await load.finish()
  await trivet.kubectl`delete pvc data-trivet-0 data-trivet-2 --wait=false`
  await trivet.kubectl`delete pod trivet-0`
  await trivet.kubectl`delete pod trivet-2 --wait=false`
  await trivet.logged('trivet-2', /not stopping yet/)
  // Waits a second, because the node ignores a signal that directly follows the first. The node may exit
  // before the shell does.
  await trivet
    .exec('trivet-2', 'sleep 1; kill -INT 1')
    .catch((error) => assert.match(String(error), /exit code 137/))
  // The empty nodes must neither vote nor bootstrap a cluster.
  for (const pod of ['trivet-0', 'trivet-2'])
    await trivet.logged(pod, /trivet member replace|joined the cluster/)
  await until('three nodes that run and are not ready', async () => {
    for (const pod of voters) assert.equal((await fetch(`${trivet.url(`${pod}.trivet`)}/readyz`)).status, 503)
  })
  say('two volumes are lost, and no node is ready')
  assert.equal(await recoverAsAdvised(trivet), 'trivet-1')
  await load.expectKept(load.acknowledged)
}

/** Declares all volumes as restored copies, so that no member may vote, and then recovers the cluster. */
async function copies(trivet: Installation): Promise<void> {
  await trivet.install()
  const load = await trivet.startLoad()
  await load.finish()
  await trivet.upgrade('replicas=0')
  await trivet.untilNoPods()
  const labels = voters.map((pod) => `restoredVolumes.${pod}=2027-01-31`)
  await trivet.helm`upgrade trivet ${chart} --reuse-values --set replicas=3,${labels.join()}`
  for (const pod of voters) await trivet.logged(pod, /Waiting does not help/)
  await recoverAsAdvised(trivet)
  await load.expectKept(load.acknowledged)
}

/**
 * Follows "Recover a lost quorum" with the survivor and the flags that `trivet status` names. Resolves with
 * the survivor.
 */
async function recoverAsAdvised(trivet: Installation): Promise<string> {
  const { survivor, flags } = await until('the advice to recover', async () => {
    const status = await trivet.exec('trivet-1', 'trivet status 2>&1')
    const [, survivor, flags] = /with (\S+) as the survivor and the flags ([^.]+)\./.exec(status) ?? []
    assert(survivor !== undefined && flags !== undefined, status)
    say(status)
    return { survivor, flags: flags.split(' ') }
  })
  await trivet.kubectl`debug ${survivor} --copy-to recover --container trivet --profile restricted -- sleep infinity`
  await trivet.kubectl`delete statefulset trivet --cascade=foreground`
  await trivet.kubectl`wait --for condition=Ready pod/recover --timeout 5m`
  say(await trivet.kubectl`exec recover -- trivet recover ${flags}`)
  await trivet.kubectl`delete pod recover --now`
  await trivet.kubectl`delete pvc ${voters.filter((pod) => pod !== survivor).map((pod) => `data-${pod}`)}`
  await trivet.upgrade()
  await trivet.expectMembers(3)
  return survivor
}

/**
 * Restores a volume from a snapshot that was taken while its node ran. Later it empties a member while all
 * pods are stopped.
 */
async function snapshot(trivet: Installation): Promise<void> {
  await trivet.install()
  const load = await trivet.startLoad()
  const container = (await trivet.processes()).get('trivet-0')?.replace('containerd://', '') ?? ''
  const volume = await trivet.directoryOf('data-trivet-0')
  await $`ctr --namespace k8s.io tasks pause ${container}`
  await $`cp -a ${volume} ${volumePath('snapshot')}`
  await $`ctr --namespace k8s.io tasks resume ${container}`
  await load.progress(50)

  await trivet.kubectl`delete statefulset trivet --cascade=orphan`
  await trivet.kubectl`delete pod trivet-0`
  await trivet.kubectl`delete pvc data-trivet-0`
  await trivet.claimDirectory('data-trivet-0', 'snapshot')
  await trivet.upgrade('restoredVolumes.trivet-0=2027-01-31')
  await trivet.rollout()
  say(await trivet.logged('trivet-0', /The data directory was declared restored[^"]*/))
  say(await trivet.logged('trivet-0', /the cluster has admitted the new log[^"]*/))
  await trivet.expectMembers(3)
  await load.finish()

  await trivet.upgrade('replicas=0')
  await trivet.untilNoPods()
  await trivet.upgrade('replicas=3')
  await trivet.expectMembers(3)
  assert.doesNotMatch(await trivet.kubectl`logs trivet-0`, /declared restored/)
  say('the label has acted once; now trivet-0 is emptied, and starts before the others')
  await trivet.kubectl`scale statefulset trivet --replicas 0`
  await trivet.untilNoPods()
  await rm(join(volumePath('snapshot'), 'node'), { recursive: true })
  await trivet.kubectl`scale statefulset trivet --replicas 1`
  await trivet.logged('trivet-0', /trivet-0 listens/)
  await trivet.kubectl`scale statefulset trivet --replicas 3`
  say(await trivet.logged('trivet-0', /the cluster has admitted the new log[^"]*/))
  await trivet.expectMembers(3)
  await load.expectKept(load.acknowledged)
}

// Tests `deploy/compose.yml` on machines without a container engine. buildah builds the image. Each service
// runs in namespaces of its own, with the name, volumes, configuration and command from the file. All nodes
// are killed and started again, and must become ready. Without their volumes, they must wait.

import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { parse } from 'yaml'
import { eventually } from '../../../src/testing/eventually.ts'

type Service = {
  readonly image: string
  readonly entrypoint?: readonly string[]
  readonly command?: readonly string[]
  readonly environment?: Readonly<Record<string, string>>
  readonly configs?: readonly { readonly source: string; readonly target: string }[]
  readonly volumes: readonly string[]
}
type Compose = {
  readonly services: Readonly<Record<string, Service>>
  readonly configs: Readonly<Record<string, { readonly content: string }>>
}
type ImageConfig = {
  readonly Env: readonly string[]
  readonly Entrypoint: readonly string[]
  readonly Cmd: readonly string[]
  readonly User: string
  readonly WorkingDir: string
  readonly Healthcheck: { readonly Test: readonly string[] }
}
type Container = {
  readonly service: Service
  readonly name: string
  readonly path: string
  readonly address: string
}

const run = promisify(execFile)
const root = resolve(import.meta.dirname, '../../..')
const buildah = async (...args: readonly string[]): Promise<string> =>
  (await run('buildah', args, { maxBuffer: 1e8 })).stdout.trim()
const ip = (...args: readonly string[]) => run('ip', args)
const say = (text: string) => process.stdout.write(`${text}\n`)

/** A private subnet that is not routed beyond this machine. */
const subnet = '10.213.77'
const bridge = 'trivet-try'
const timeoutMs = 240_000

/** Unescapes `$$`, which is how a compose file writes a dollar sign. */
const plain = (text: string) => text.replaceAll('$$', '$')

/**
 * A shell script that runs in a container's namespaces. It mounts the container's file systems, and becomes
 * its first process.
 */
const enter = `
mount --make-rprivate /
mount -t proc proc "$ROOT/proc"
mount --rbind /dev "$ROOT/dev"
while [ "$1" != -- ]; do
  mkdir -p "$ROOT$2"
  # A new volume belongs to whom the image gives its directory.
  [ -n "$(ls -A "$1")" ] || { chown --reference="$ROOT$2" "$1"; chmod --reference="$ROOT$2" "$1"; }
  mount --bind -o "$3" "$1" "$ROOT$2"
  shift 3
done
shift
exec chroot --userspec="$RUN_AS" "$ROOT" /usr/bin/env -i "$@"`

const rounds = 10

it('the cluster starts from the compose file alone, and recovers each time all nodes are killed', async () => {
  const image = process.env['TRIVET_TEST_IMAGE']
  if (image === undefined)
    throw new Error('TRIVET_TEST_IMAGE must name an image; this needs root, buildah, ip and unshare')
  const compose: Compose = parse(await readFile(join(root, 'deploy/compose.yml'), 'utf8'), { merge: true })
  const { Docker }: { Docker: { config: ImageConfig } } = JSON.parse(
    await buildah('inspect', '--type', 'image', image),
  )
  const directory = await mkdtemp(join(tmpdir(), 'trivet-containers-'))
  const ours = Object.entries(compose.services).filter(([, service]) => service.image === 'trivet')
  const containers: Container[] = []
  const running = new Map<string, ChildProcess>()
  const output = new Map<string, string>()

  const launch = async (
    { name, service, path }: Container,
    command: readonly string[],
  ): Promise<ChildProcess> => {
    const volumes: string[] = []
    for (const volume of service.volumes) {
      const [source = '', target = '', access = 'rw'] = volume.split(':')
      await mkdir(join(directory, source), { recursive: true })
      volumes.push(join(directory, source), target, access)
    }
    const own = Object.entries(service.environment ?? {}).map(([key, value]) => `${key}=${value}`)
    const start = ['sh', '-c', 'cd "$0" && exec "$@"', Docker.config.WorkingDir]
    const inside = [...volumes, '--', ...Docker.config.Env, ...own, ...start, ...command]
    const namespaces = [
      'netns',
      'exec',
      `${bridge}-${name}`,
      'unshare',
      '--mount',
      '--pid',
      '--fork',
      '--kill-child',
    ]
    const child = spawn('ip', [...namespaces, 'sh', '-euc', enter, 'sh', ...inside], {
      env: { ...process.env, ROOT: path, RUN_AS: Docker.config.User },
      stdio: ['ignore', 'pipe', 'pipe'],
    })
    for (const stream of [child.stdout, child.stderr])
      stream
        .setEncoding('utf8')
        .on('data', (text: string) => output.set(name, (output.get(name) ?? '') + text))
    return child
  }
  const startNode = async (container: Container): Promise<void> => {
    running.set(container.name, await launch(container, [...Docker.config.Entrypoint, ...Docker.config.Cmd]))
  }
  /**
   * Sends the signal to the container's first process, because that process would outlive the parent that
   * created the namespaces.
   */
  const signal = async (name: string, what: NodeJS.Signals): Promise<void> => {
    const child = running.get(name)
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return
    const inner = Number(await readFile(`/proc/${child.pid}/task/${child.pid}/children`, 'utf8'))
    const ended = once(child, 'exit')
    process.kill(inner, what)
    await ended
  }
  const ready = async ({ name, address }: Container): Promise<void> => {
    const isReady = async () => {
      if (running.get(name)?.exitCode !== null) throw new Error(`${name} has ended:\n${output.get(name)}`)
      const answer = await fetch(`http://${address}:7001/readyz`, {
        signal: AbortSignal.timeout(2000),
      }).catch(() => undefined)
      await answer?.arrayBuffer()
      return answer?.ok
    }
    await eventually(() => `${name} to be ready\n${output.get(name)}`, isReady, timeoutMs / 1000, 100)
  }

  try {
    await ip('link', 'add', bridge, 'type', 'bridge')
    await ip('address', 'add', `${subnet}.1/24`, 'dev', bridge)
    await ip('link', 'set', bridge, 'up')
    const hosts = ours.map(([name], at) => `${subnet}.${10 + at} ${name}`).join('\n')
    for (const [at, [name, service]] of ours.entries()) {
      const space = `${bridge}-${name}`
      const outer = `try-${name}`.slice(0, 15)
      const address = `${subnet}.${10 + at}`
      await ip('netns', 'add', space)
      await ip('link', 'add', outer, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', space)
      await ip('link', 'set', outer, 'master', bridge, 'up')
      await ip('-n', space, 'address', 'add', `${address}/24`, 'dev', 'eth0')
      for (const device of ['lo', 'eth0']) await ip('-n', space, 'link', 'set', device, 'up')
      const path = await buildah('mount', await buildah('from', '--pull-never', '--name', space, image))
      await writeFile(join(path, 'etc/hosts'), `127.0.0.1 localhost\n${hosts}\n`)
      for (const { source, target } of service.configs ?? []) {
        await mkdir(join(path, dirname(target)), { recursive: true })
        await writeFile(join(path, target), plain(compose.configs[source]?.content ?? ''))
      }
      containers.push({ name, service, path, address })
    }
    const [secrets, ...nodes] = containers
    const [first] = nodes
    if (secrets === undefined || first === undefined) throw new Error('deploy/compose.yml has no nodes')

    const drawing = await launch(secrets, [
      ...(secrets.service.entrypoint ?? []),
      ...(secrets.service.command ?? []).map(plain),
    ])
    const [status] = await once(drawing, 'exit')
    if (status !== 0) throw new Error(`the secrets were not drawn:\n${output.get(secrets.name)}`)
    await Promise.all(nodes.map(startNode))
    await Promise.all(nodes.map(ready))
    say(`${nodes.map(({ name }) => name).join(', ')} are ready, from one text and without a step before`)

    const token = (await readFile(join(directory, 'secrets/admin'), 'utf8')).trim()
    const key = async ({ address }: Container, init: RequestInit = {}): Promise<string> => {
      const headers = { authorization: `Bearer ${token}`, 'content-type': 'text/plain' }
      const answer = await fetch(`http://${address}:7001/v1/stores/default/keys/round`, { ...init, headers })
      if (!answer.ok) throw new Error(`${answer.status}: ${await answer.text()}`)
      return answer.text()
    }
    for (let round = 1; round <= rounds; round++) {
      await key(first, { method: 'PUT', body: String(round) })
      await Promise.all(nodes.map(({ name }) => signal(name, 'SIGKILL')))
      const begun = performance.now()
      await Promise.all(nodes.map(startNode))
      await Promise.all(nodes.map(ready))
      for (const node of nodes)
        if ((await key(node)) !== String(round)) throw new Error(`${node.name} has lost round ${round}`)
      say(
        `round ${round}: all were killed and are back after ${((performance.now() - begun) / 1000).toFixed(1)} s`,
      )
    }

    await Promise.all(nodes.map(({ name }) => signal(name, 'SIGKILL')))
    for (const { name } of nodes) await rm(join(directory, name), { recursive: true })
    await Promise.all(nodes.map(startNode))
    const isWaiting = () => nodes.every(({ name }) => output.get(name)?.includes('/run/trivet/bootstrapped'))
    await eventually('the emptied nodes to name the mark', isWaiting, timeoutMs / 1000, 100)
    await expect(key(first)).rejects.toThrow('503')
    await once(await launch(first, ['rm', '/run/trivet/bootstrapped']), 'exit')
    await Promise.all(nodes.map(ready))
    await expect(key(first)).rejects.toThrow('404')
    say('without their volumes the nodes have waited, until the mark was deleted')

    const [, ...check] = Docker.config.Healthcheck.Test
    const [health] = await once(await launch(first, check), 'exit')
    expect(health).toBe(0)
    // The first process of a container has no default signal handlers, so the node must handle SIGTERM
    // itself.
    await signal(first.name, 'SIGTERM')
    expect(running.get(first.name)?.exitCode, output.get(first.name)).toBe(0)
  } finally {
    await Promise.all([...running.keys()].map((name) => signal(name, 'SIGKILL')))
    for (const [name] of ours) {
      const space = `${bridge}-${name}`
      await buildah('rm', space).catch(() => undefined)
      await ip('netns', 'delete', space).catch(() => undefined)
    }
    await ip('link', 'delete', bridge).catch(() => undefined)
    await rm(directory, { recursive: true, force: true })
  }
}, 1_800_000)

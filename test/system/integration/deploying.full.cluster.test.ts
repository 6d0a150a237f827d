// Runs docs/deploying.md from its first command to its last, on loopback addresses. The tests build on each
// other.

import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { cp, readdir, readFile, writeFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { connect as connectTls } from 'node:tls'
import { promisify } from 'node:util'
import { afterAll, beforeAll, expect, it, type TestContext } from 'vitest'
import { parse } from 'yaml'
import { loadConfig } from '../../../src/node/config/config.ts'
import { connect } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { examplesFor, isUnder, placeOf, textOf } from '../../support/manual-blocks.ts'
import { freePorts } from '../../support/ports.ts'
import { fakeMachines } from './fake-machines.ts'

const run = promisify(execFile)
const root = resolve(import.meta.dirname, '../../..')

const examples = examplesFor(import.meta.filename)

/** The blocks that no test of this file has taken yet. */
const remaining = new Set(examples)

let machines: Awaited<ReturnType<typeof fakeMachines>>
let folder: string
let work: string
let http: number

beforeAll(async () => {
  machines = await fakeMachines()
  folder = machines.folder
  work = machines.work
  http = machines.http
})

afterAll(() => machines[Symbol.asyncDispose]())

/** Takes the blocks under a heading, which the caller must run. */
function take(page: string, heading: string): readonly string[] {
  const blocks = examples.filter((block) => block.page === page && isUnder(block, heading))
  expect(blocks, heading).not.toEqual([])
  for (const block of blocks) remaining.delete(block)
  return blocks.map(({ text }) => text)
}

/** The commands of one section of docs/deploying.md. */
function commandsOf(heading: string): string {
  return take('docs/deploying.md', heading).join('\n')
}

function onLoopback(text: string): string {
  return text.replaceAll('10.0.0.', '127.0.0.').replaceAll(':7001', `:${http}`)
}

/** Runs commands as if pasted into a new shell, and returns their output. */
function shell(script: string): Promise<string> {
  return machines.shell(onLoopback(script))
}

/** Runs commands as on a later day, for which the guide says to repeat the `export` lines of step 5 first. */
function later(script: string): Promise<string> {
  const lines = commandsOf('5. Make the first token').match(/^export .*$/gm) ?? []
  return shell([...lines, script].join('\n'))
}

it('the Docker build context includes every script that the image build runs', async () => {
  const given = await readFile(join(root, 'deploy/Dockerfile.dockerignore'), 'utf8')
  const { scripts }: { scripts: Record<string, string> } = JSON.parse(
    await readFile(join(root, 'package.json'), 'utf8'),
  )
  const run = ['prepare', 'build', 'build:dashboard', 'prepack'].map((name) => scripts[name] ?? '')
  const files = run.join(' ').match(/(?<=node )[a-z/-]+\.ts/g) ?? []
  expect(files).toContain('scripts/build-dashboard.ts')
  expect(given.split('\n')).toEqual(expect.arrayContaining(files.map((file) => `!${file}`)))
})

it('the deployment guide sets up a cluster with TLS, tokens, metrics and a backup from scratch', async () => {
  const steps = [...new Set(examples.map(({ section }) => section))].filter((heading) => /^\d/.test(heading))
  // Step 3, the firewall, has no commands.
  expect(steps.map((step) => step[0]).join('')).toBe('124567')
  const stdout = await shell(steps.map(commandsOf).join('\n'))
  expect(stdout).toMatch(/trivet: n\d leads/)
  expect(stdout).toMatch(/^created, revision \d+$/m)
  expect(stdout).toMatch(/^trivet_ready(\{.*\})? 1$/m)
  expect((await readdir(work)).filter((name) => name.endsWith('.backup'))).toHaveLength(1)

  const token = (await readFile(join(work, 'prometheus.token'), 'utf8')).trim()
  const asked = ['--silent', '--cacert', 'ca.crt', '-H', `Authorization: Bearer ${token}`]
  const metrics = await run('curl', [...asked, `https://127.0.0.1:${http}/metrics`], { cwd: work })
  for (const file of ['alerts.yml', 'grafana.json']) {
    const text = await readFile(join(root, 'deploy', file), 'utf8')
    const names = Array.from(text.matchAll(/\btrivet_\w+/g), ([name]) => name.replace(/_(bucket|count)$/, ''))
    expect(names.length).toBeGreaterThan(4)
    for (const name of names) expect(metrics.stdout).toContain(`# TYPE ${name} `)
  }
})

it('certificates.sh makes certificates that strict clients accept, even with a CA that lacks a key usage', async () => {
  const script = 'sh ~/trivet/deploy/certificates.sh n1=kv.example'
  const verify = (ca: string) => `openssl verify -x509_strict -purpose sslserver -CAfile ${ca} tls/n1/tls.crt`
  const stdout = await shell(`mkdir ~/strict; cd ~/strict; ${script}; ${verify('ca.crt')}
    openssl req -x509 -key ca.key -subj '/CN=Trivet CA' -out ca.crt; ${script}; ${verify('ca-strict.crt')}
    openssl verify -CAfile ca.crt tls/n1/tls.crt; openssl x509 -in tls/n1/tls.crt -noout -text`)
  expect(stdout).toContain('TLS Web Server Authentication')
})

it("the manual's steps show the cluster's health, restart a node and move the leadership", async () => {
  const commands = [
    ...take('docs/operating.md', "Check the cluster's health"),
    ...take('docs/operating.md', 'Restart a node'),
    ...take('docs/troubleshooting.md', 'A node is not ready'),
  ]
  const stdout = await later(`exec 2>&1\n${commands.join('echo\n')}`)
  expect(stdout).toMatch(/^n1 leads$/m)
  expect(stdout.match(/"status":"ok"/g)).toHaveLength(2)
})

it("the deployment guide's steps send a changed setting, and keep the machine's own variables", async () => {
  const stdout = await later(`ssh 10.0.0.1 "echo OWN=info >> /var/lib/trivet/trivet.env"
    echo 'log: { level: info }' >> cluster/cluster.yml
    ${commandsOf('Change a setting')}
    ssh 10.0.0.1 cat /var/lib/trivet/cluster.yml /var/lib/trivet/trivet.env`)
  expect(stdout.match(/\] reload n\d/g)).toHaveLength(3)
  expect(stdout).toMatch(/^log: .*^TRIVET_NODE=n1\nOWN=info\n$/ms)
})

it('trivet deploy fails if a node has refused its reload, and the next run reloads it again', async () => {
  const stdout = await later(`ssh 10.0.0.1 mv /var/lib/trivet/tls.key /var/lib/trivet/away
    sed -i 's/level: info/level: warn/' cluster/cluster.yml
    trivet deploy n1 2>&1 || echo "exit $?"
    ssh 10.0.0.1 mv /var/lib/trivet/away /var/lib/trivet/tls.key
    trivet deploy n1
    sed -i 's/level: warn/level: info/' cluster/cluster.yml`)
  expect(stdout).toMatch(/final check failed.*refused to reload.*^exit 1$.*\] reload n1.*3 of 3/ms)
})

it("the deployment guide's steps add a machine as a voter", async () => {
  expect(await later(`${commandsOf('Add a machine')}\ntrivet member list`)).toMatch(/^n4 .* voter /m)
  // With an outdated file, a node that loses its data could bootstrap a second cluster.
  expect(await later('ssh 10.0.0.1 cat /var/lib/trivet/cluster.yml')).toContain('n4:')
  expect(await later('trivet get greeting --endpoint https://10.0.0.4:7001')).toBe('hello')
})

it("the manual's steps replace a machine whose disk was emptied", async () => {
  await later('ssh root@10.0.0.2 "systemctl kill --signal=KILL trivet; rm -r /var/lib/trivet"')
  const commands = take('docs/recovery.md', 'Replace a machine')
  expect(await later([...commands, 'trivet member list'].join('\n'))).toMatch(
    /replace the member n2.*^n2 +\w+ +voter /ms,
  )
  expect(await later('trivet get greeting --endpoint https://10.0.0.2:7001')).toBe('hello')
})

it("the deployment guide's steps renew the certificates while a client writes, without restarting a node", async () => {
  const hosts = ['127.0.0.1', '127.0.0.2', '127.0.0.3']
  const ca = await readFile(join(work, 'ca.crt'), 'utf8')
  const certificateOf = async (host: string) => {
    const socket = connectTls({ host, port: http, ca })
    await once(socket, 'secureConnect')
    const { fingerprint256 } = socket.getPeerCertificate()
    socket.destroy()
    return fingerprint256
  }
  const expiries = async () => {
    const commands = hosts.map(
      (host) => `curl --silent --cacert ca.crt -H "$T" https://${host}:${http}/metrics`,
    )
    const metrics = await later(['T="Authorization: Bearer $(cat prometheus.token)"', ...commands].join('\n'))
    return metrics.match(/^trivet_tls_certificate_expiry_timestamp_seconds \d+$/gm) ?? []
  }
  const seen = async () => ({
    certificates: await Promise.all(hosts.map(certificateOf)),
    pids: await Promise.all(hosts.map((host) => readFile(join(folder, host, 'pid'), 'utf8'))),
  })
  const before = await seen()
  const expiriesBefore = await expiries()
  expect(expiriesBefore).toHaveLength(hosts.length)

  const token = (await readFile(join(work, 'shop.token'), 'utf8')).trim()
  await using client = connect({ endpoints: hosts.map((host) => `https://${host}:${http}`), token, ca })
  const store = await client.open('default')
  let writes = 0
  const stop = new AbortController()
  const writing = (async () => {
    while (!stop.signal.aborted) {
      await store.increment('renewals')
      writes++
    }
  })()
  expect(await later(commandsOf('Renew the certificates'))).toMatch(/reload n1 .*: certificate$/m)
  await eventually('every node to serve its new certificate', async () => {
    const { certificates } = await seen()
    return certificates.every((one, at) => one !== before.certificates[at]) ? true : undefined
  })
  const enough = writes + 20
  await eventually('writes after the renewal', () => (writes > enough ? true : undefined))
  stop.abort()
  await writing
  expect(Number(await store.getText('renewals'))).toBe(writes)
  expect((await seen()).pids).toEqual(before.pids)
  const expiriesAfter = await expiries()
  for (const [at, expiry] of expiriesAfter.entries()) expect(expiry > (expiriesBefore[at] ?? '')).toBe(true)
})

it("the manual's steps upgrade the nodes one by one with --hold-upgrade, and then remove the flag", async () => {
  const stdout = await later(commandsOf('Upgrade'))
  expect(stdout.match(/\] restart n\d/g)).toHaveLength(8)
  // This cluster already has the newest command version, so the flag shows only in the first status.
  expect(stdout.match(/--hold-upgrade on/g)).toHaveLength(1)
})

it("the manual's steps restore a volume snapshot under the systemd service", async () => {
  const [stop, ...rest] = take('docs/recovery.md', 'Under the systemd service')
  const snapshot = 'ssh root@10.0.0.3 cp -a /var/lib/trivet /tmp/snapshot'
  const putBack = 'ssh root@10.0.0.3 "rm -r /var/lib/trivet && mv /tmp/snapshot /var/lib/trivet"'
  await later([stop, snapshot, 'trivet set greeting later', putBack, ...rest].join('\n'))
  expect(await readFile(join(folder, '127.0.0.3/output'), 'utf8')).toContain('declared restored')
  expect(await later('trivet get greeting --endpoint https://10.0.0.3:7001')).toBe('later')
})

it('Prometheus, if installed, fires an alert for a dead node and resolves it when the node returns', async (context) => {
  await needed(context, 'prometheus', '--version')
  const job = textOf('docs/deploying.md', '6. Set the first alert', 'yaml')
  const alerts = await readFile(join(root, 'deploy/alerts.yml'), 'utf8')
  await writeFile(join(work, 'prometheus.yml'), onLoopback(job).replaceAll('15s', '1s'))
  // Shortens the alerts' waiting times. `fixtures/alerts.yml` tests the real ones.
  await writeFile(join(work, 'alerts.yml'), alerts.replaceAll(/for: \w+/g, 'for: 1s'))
  const port = await freePorts(1)
  // Prometheus scrapes once a second, but on a busy machine the responses come late.
  const seconds = 60
  const flags = [
    '--config.file=prometheus.yml',
    // Uses its own storage directory, because Debian's default is shared with every other Prometheus on the
    // machine.
    '--storage.tsdb.path=prometheus',
    `--web.listen-address=127.0.0.1:${port}`,
  ]
  const prometheus = spawn('prometheus', flags, { cwd: work, stdio: 'ignore' })
  const ask = async (path: string): Promise<string> => {
    const answer = await fetch(`http://127.0.0.1:${port}/api/v1/${path}`).catch(() => undefined)
    return (await answer?.text()) ?? ''
  }
  const firing = async (): Promise<readonly string[]> => {
    const { data }: { data: { result: { metric: { alertname: string; instance: string } }[] } } = JSON.parse(
      await ask('query?query=ALERTS{alertstate="firing"}'),
    )
    return data.result.map(({ metric }) => `${metric.alertname} ${metric.instance}`)
  }
  try {
    await eventually(
      'Prometheus to see three nodes ready',
      async () => ((await ask('query?query=sum(trivet_ready)')).includes('"3"') ? true : undefined),
      seconds,
    )
    // Makes a new backup, because the nodes have restarted since their last backup and this Prometheus has
    // not seen it.
    await later('trivet backup - --endpoint https://10.0.0.1:7001 > /dev/null')
    await later('ssh root@10.0.0.3 systemctl kill --signal=KILL trivet')
    const alarm = `TrivetNodeAway 127.0.0.3:${http}`
    await eventually('the alarm', async () => ((await firing()).includes(alarm) ? true : undefined), seconds)
    const sentence = `127.0.0.3:${http} is down: start it, or replace it as a member.`
    expect(await ask('alerts')).toContain(JSON.stringify(sentence))
    await later('ssh root@10.0.0.3 systemctl start trivet')
    await eventually(
      'all alarms to end',
      async () => ((await firing()).length === 0 ? true : undefined),
      seconds,
    )
  } finally {
    prometheus.kill()
    await once(prometheus, 'exit')
  }
})

it("the manual's steps list the members and remove one", async () => {
  expect(await later(take('docs/operating.md', 'Members').join('\n'))).toMatch(/^n2 /m)
  expect(await later('trivet member list')).not.toMatch(/^n2 /m)
})

it("the guide's single production node keeps its keys through a crash", async () => {
  // The script uses another address and directory, because the cluster of the other tests occupies those of
  // the guide.
  const script = [
    'mkdir ~/single && cd ~/single',
    commandsOf('1. Install'),
    commandsOf('Run one node in production'),
    'export TRIVET_ENDPOINTS=https://10.0.0.1:7001 TRIVET_CA=ca.crt TRIVET_TOKEN=$(cat cluster/admin.token)',
    'trivet set greeting alone',
    'ssh root@10.0.0.1 "systemctl kill --signal=KILL trivet; systemctl start trivet"',
    'trivet get greeting --timeout 60s',
    'ssh root@10.0.0.1 systemctl disable --now trivet',
  ]
  const stdout = await shell(script.join('\n').replaceAll('10.0.0.1', '10.0.0.5'))
  expect(stdout).toContain('n1 leads')
  expect(stdout).toMatch(/^alone$/m)
})

it("the guide's rehearsal with TLS gives each node a directory with all its files", async () => {
  await shell(`mkdir ~/rehearsal && cd ~/rehearsal\n${commandsOf('Rehearse on one machine')}`)
  for (const node of ['n1', 'n2', 'n3']) {
    const files = await readdir(join(folder, 'rehearsal', node))
    expect(files.toSorted()).toEqual(['cluster.yml', node, 'tls.crt', 'tls.key'])
  }
})

it('the tests in this file have run every code block of the docs that is assigned to them', () => {
  expect([...remaining].map(placeOf)).toEqual([])
})

/** Runs a tool and returns its output, or undefined if the tool is not installed. */
async function tool(name: string, ...args: readonly string[]): Promise<string | undefined> {
  try {
    const { stdout, stderr } = await run(name, args, { cwd: root })
    return stdout + stderr
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return undefined
    throw error
  }
}

/** Like `tool`, but skips the test if the tool is not installed. */
async function needed(context: TestContext, name: string, ...args: readonly string[]): Promise<string> {
  const said = await tool(name, ...args)
  context.skip(said === undefined, `no ${name} here`)
  return said ?? ''
}

it('the systemd units are valid, if systemd is installed', async (context) => {
  const units = ['trivet.service', 'trivet-backup.service', 'trivet-backup.timer']
  const paths = units.map((unit) => join(root, 'deploy', unit))
  expect(await needed(context, 'systemd-analyze', 'verify', ...paths)).toBe('')
})

it('the Prometheus rules and jobs are valid, if promtool is installed', async (context) => {
  expect(await needed(context, 'promtool', 'check', 'rules', 'deploy/alerts.yml')).toContain('SUCCESS')
  const compose = parse(await readFile(join(root, 'deploy/compose.yml'), 'utf8'), { merge: true })
  const path = join(folder, 'compose-prometheus.yml')
  await writeFile(path, compose.configs.prometheus.content)
  await needed(context, 'promtool', 'check', 'config', '--syntax-only', path)
})

it('the alerts fire on time and not early, if promtool is installed', async (context) => {
  const cases = ['alerts.yml', 'backup-alert.yml'].map((name) => join(import.meta.dirname, 'fixtures', name))
  expect(await needed(context, 'promtool', 'test', 'rules', ...cases)).toContain('SUCCESS')
})

it('the Kubernetes manifests are valid, if kubectl and kubernetes-validate are installed', async (context) => {
  const copy = join(folder, 'kubernetes')
  await cp(join(root, 'deploy/kubernetes'), copy, { recursive: true })
  await run('sed', ['-i', '/- Without TLS/d', join(copy, 'kustomization.yaml')])
  const manifests = await needed(context, 'kubectl', 'kustomize', copy)
  await writeFile(join(folder, 'manifests.yaml'), manifests)
  await needed(context, 'kubernetes-validate', '--strict', join(folder, 'manifests.yaml'))
})

it('the cluster.yml files for Docker Compose and Kubernetes each load as a valid cluster of three nodes', async () => {
  const compose = parse(await readFile(join(root, 'deploy/compose.yml'), 'utf8'), { merge: true })
  const env = {
    TRIVET_SECRET: 's'.repeat(32),
    TRIVET_ADMIN_TOKEN: 'a'.repeat(32),
    TRIVET_PROMETHEUS_TOKEN: 'p'.repeat(32),
  }
  await writeFile(join(folder, 'compose-cluster.yml'), compose.configs.cluster.content.replaceAll('$$', '$'))
  for (const path of [join(folder, 'compose-cluster.yml'), join(root, 'deploy/kubernetes/cluster.yml')]) {
    const { nodes, foundingErrors } = loadConfig(path, env)
    expect(nodes).toHaveLength(3)
    expect(foundingErrors).toEqual([])
  }
})

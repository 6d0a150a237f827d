// Nodes that have all lost their data begin no new cluster while one of them has the mark (`safety.md`,
// rule 10). Each node has a directory of its own, like a machine.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { chmod, mkdir, mkdtemp, readFile, realpath, rm, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { Node } from '../../../src/embedded/index.ts'
import { connect } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { mainFile } from '../../support/executable.ts'
import { freePorts } from '../../support/ports.ts'

const token = 'a'.repeat(40)

async function machinesOf(count: number) {
  const root = await temporaryDirectory()
  const port = await freePorts(2 * count)
  const machines = Array.from({ length: count }, (_, at) => {
    const directory = join(root, `n${at + 1}`)
    const config = join(directory, 'cluster.yml')
    const addresses = {
      http: `http://127.0.0.1:${port + at}`,
      p2p: `/ip4/127.0.0.1/tcp/${port + count + at}`,
    }
    const paths = { directory, config, mark: `${config}.bootstrapped`, data: join(directory, 'data') }
    return { id: `n${at + 1}`, ...addresses, ...paths }
  })
  const nodes = Object.fromEntries(machines.map(({ id, http, p2p, data }) => [id, { http, p2p, data }]))
  const tokens = [{ name: 'admin', admin: true, secret: token }]
  for (const { directory, config, data } of machines) {
    await mkdir(directory)
    await mkdir(data)
    await writeFile(config, JSON.stringify({ cluster: 'test', secret: 's'.repeat(40), nodes, tokens }))
  }
  return machines
}

type Machine = Awaited<ReturnType<typeof machinesOf>>[number]

async function oneMachine(): Promise<Machine> {
  const [machine] = await machinesOf(1)
  if (machine === undefined) throw new Error('no machine')
  return machine
}

/** `config` is a word of bash. File permissions apply to the node, even for root. */
function start(machine: Machine, { config = 'cluster.yml', env = {} } = {}) {
  const unprivileged = process.getuid?.() === 0 ? 'setpriv --bounding-set -dac_override' : ''
  const line = `exec ${unprivileged} "$0" "$1" start --node ${machine.id} --threads 0 --config ${config}`
  const child = spawn('bash', ['--norc', '-c', line, process.execPath, mainFile], {
    cwd: machine.directory,
    env: { PATH: process.env['PATH'], TRIVET_LOG_OUTPUT: 'stdout', ...env },
  })
  onTestFinished(() => void child.kill('SIGKILL'))
  let log = ''
  child.stdout.on('data', (chunk) => (log += chunk))
  const loseData = async () => {
    child.kill('SIGKILL')
    await once(child, 'exit')
    await rm(machine.data, { recursive: true })
  }
  return { log: () => log, loseData }
}

async function untilReadiness({ http }: Machine, status: number, text = /^/): Promise<string> {
  let body = ''
  await eventually(
    async () => {
      const response = await fetch(`${http}/readyz`)
      body = await response.text()
      expect([response.status, body]).toEqual([status, expect.stringMatching(text)])
    },
    { seconds: 90, pauseMs: 200 },
  )
  return body
}

it('one node with the mark keeps all emptied nodes from a new cluster, until the mark is deleted', async () => {
  const machines = await machinesOf(3)
  const endpoints = machines.map(({ http }) => http)
  await using client = connect({ endpoints, token, timeout: '90s' })
  const first = machines.map((machine) => start(machine))
  await client.store('default').set('price', '12')
  for (const machine of machines) await untilReadiness(machine, 200)
  await Promise.all(first.map(({ loseData }) => loseData()))
  for (const { mark } of machines.slice(0, 2)) await rm(mark)

  const second = machines.map((machine) => start(machine))
  for (const machine of machines) {
    const body = await untilReadiness(machine, 503, /has run before: .* delete the mark .*on n3 to begin/)
    expect(body).not.toContain(machine.directory)
  }
  const mark = machines[2]?.mark ?? ''
  await eventually(() => expect(second[2]?.log()).toContain(`delete the mark ${mark} on n3`))
  const status = await trivet(['status'], {
    env: { TRIVET_ENDPOINTS: endpoints.join(), TRIVET_TOKEN: token },
  })
  expect(`${status.stdout}${status.stderr}`).toContain('Delete the mark cluster.yml.bootstrapped on n3')

  await rm(mark)
  for (const machine of machines) await untilReadiness(machine, 200)
  await using later = connect({ endpoints, token, timeout: '90s' })
  expect(await later.store('default').exists('price')).toBe(false)
  expect(machines.map((machine) => existsSync(machine.mark))).toEqual([true, true, true])
})

it('an emptied node with the mark joins its cluster', async () => {
  const machines = await machinesOf(3)
  const nodes = machines.map((machine) => start(machine))
  for (const machine of machines) await untilReadiness(machine, 200)
  await nodes[0]?.loseData()
  for (const machine of machines.slice(0, 1)) {
    start(machine)
    await untilReadiness(machine, 200)
  }
})

it('keeps the mark where TRIVET_BOOTSTRAP_MARK says', async () => {
  const machine = await oneMachine()
  const env = { TRIVET_BOOTSTRAP_MARK: join(await temporaryDirectory(), 'elsewhere') }
  const node = start(machine, { env })
  await untilReadiness(machine, 200)
  await node.loseData()
  start(machine, { env })
  await untilReadiness(machine, 503, /delete the mark elsewhere on n1/)
  expect(existsSync(machine.mark)).toBe(false)
})

it.for([
  { where: 'in a read-only directory', config: 'cluster.yml', mode: 0o555 },
  { where: 'from a pipe', config: '<(cat cluster.yml)', mode: 0o755 },
  { where: 'from standard input', config: '/dev/stdin < cluster.yml', mode: 0o755 },
])('serves without a mark, and warns once, with a configuration $where', async ({ config, mode }) => {
  const machine = await oneMachine()
  await chmod(machine.directory, mode)
  onTestFinished(() => chmod(machine.directory, 0o755))
  const node = start(machine, { config })
  await untilReadiness(machine, 200)
  await eventually(() =>
    expect(node.log().match(/cannot leave .* set TRIVET_BOOTSTRAP_MARK/g)).toHaveLength(1),
  )
  expect(existsSync(machine.mark)).toBe(false)
})

it('an embedded node gets the mark at any start, and heeds it unless its data is in the temporary directory', async () => {
  const { config, mark } = await oneMachine()
  const lasting = await mkdtemp('/dev/shm/trivet-')
  onTestFinished(() => rm(lasting, { recursive: true }))
  const runIn = async (data: string) => {
    await using node = await Node.start({ config, node: 'n1', data })
    await node.ready()
  }
  await runIn(await temporaryDirectory())
  expect(existsSync(mark)).toBe(false)
  await runIn(join(lasting, 'data'))
  await rm(mark)
  await runIn(join(lasting, 'data'))
  expect(await readFile(mark, 'utf8')).toContain('This cluster has run')
  await runIn(await temporaryDirectory())
  await using emptied = await Node.start({ config, node: 'n1', data: join(lasting, 'empty') })
  await eventually(() => expect(emptied.unreadiness().join()).toContain('has run before'))
})

it('an embedded node also knows the temporary directory by its real path, which differs on macOS', async () => {
  const { config, mark } = await oneMachine()
  const real = await realpath(await temporaryDirectory())
  const link = join(await temporaryDirectory(), 'link')
  await symlink(real, link)
  vi.stubEnv('TMPDIR', link)
  onTestFinished(() => void vi.unstubAllEnvs())
  await using node = await Node.start({ config, node: 'n1', data: join(real, 'data') })
  await node.ready()
  expect(existsSync(mark)).toBe(false)
})

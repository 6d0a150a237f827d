// Tests a new user's first run: `trivet dev`, the curl commands that it prints, a node that dies and comes
// back, faults by hand, and Ctrl-C.

import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, readFile, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { sendFault as fault } from '../../../src/cli/dev/fault-channel.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { DevProcess } from '../../support/dev-process.ts'
import { mainFile } from '../../support/executable.ts'
import { freePorts } from '../../support/ports.ts'

const run = promisify(execFile)

async function breakAndHeal({
  data,
  base,
  secret,
}: {
  data: string
  base: number
  secret: string
}): Promise<void> {
  const call = (node: number, { timeout = '20s', ...init }: RequestInit & { timeout?: string } = {}) =>
    fetch(`http://127.0.0.1:${base + node - 1}/v1/stores/default/keys/split`, {
      ...init,
      headers: { authorization: `Bearer ${secret}`, 'trivet-timeout': timeout },
    })
  const answer = await fault(data, 'isolate leader')
  const [, isolated = 0, leader = 0] = /^Isolated n(\d)\..*: n(\d) leads/.exec(answer)?.map(Number) ?? []
  expect((await call(isolated, { method: 'PUT', body: 'refused', timeout: '200ms' })).status).toBe(503)
  expect((await call(leader, { method: 'PUT', body: 'accepted' })).ok).toBe(true)
  expect(await fault(data, 'pause leader')).toContain('nobody leads')
  await expect(fault(data, 'kill leader')).rejects.toThrow('Nobody leads: name one of n1, n2, n3.')
  await expect(fault(data, 'kill n1 n2')).rejects.toThrow('with one node')
  expect(await fault(data, 'heal')).toContain('all nodes are ready')
  for (const node of [1, 2, 3]) expect(await (await call(node)).text()).toBe('accepted')

  // Only the user who can read the control file gives faults. The admin token is not enough.
  const control = join(data, 'dev.control')
  expect((await stat(control)).mode & 0o777).toBe(0o600)
  const [port] = (await readFile(control, 'utf8')).split(' ')
  for (const authorization of ['', secret])
    expect(
      (await fetch(`http://127.0.0.1:${port}/?line=heal`, { method: 'POST', headers: { authorization } }))
        .status,
    ).toBe(403)
}

it('trivet dev starts three nodes, prints example commands that work, and says how to restart a node that has died', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'trivet-dev-'))
  const data = join(directory, 'data')
  const base = await freePorts(6)
  try {
    {
      const flags = ['--key-value', 'motto=a=b', '--key-value', 'empty=', '--key-value', 'motto=a=b=c']
      await using dev = new DevProcess({ data, http: base, p2p: base + 3, flags })
      await dev.printed('3 nodes are ready')
      await dev.printed('Ctrl-C stops')
      const token = join(data, 'admin.token')
      expect((await stat(token)).mode & 0o777).toBe(0o600)
      const secret = (await readFile(token, 'utf8')).trim()
      expect(dev.output).not.toContain(secret)

      expect(dev.output).toContain(`http://127.0.0.1:${base}/ui\n`)

      const lines = dev.output.split('\n').filter((line) => line.trim().startsWith('curl '))
      expect(lines).toHaveLength(3)
      const answers: string[] = []
      for (const line of lines) answers.push((await run('sh', ['-c', line])).stdout)
      expect(answers[0]).toContain('"created":true')
      expect(answers[1]).toBe('hello\n')
      expect(answers[2]).toContain('"leader":"n')

      // The keys from `--key-value` exist when `trivet dev` says that it is ready. Each option is split at
      // the first `=`, and the last value of a key counts.
      const seeded = (key: string) =>
        fetch(`http://127.0.0.1:${base}/v1/stores/default/keys/${key}`, {
          headers: { authorization: `Bearer ${secret}` },
        })
      expect(await (await seeded('motto')).text()).toBe('a=b=c')
      expect(await (await seeded('empty')).text()).toBe('')
      expect((await seeded('empty')).headers.get('content-type')).toBe('text/plain; charset=utf-8')

      // Runs the examples in the way that their first lines describe.
      const endpoints = [0, 1, 2].map((at) => `http://127.0.0.1:${base + at}`).join(',')
      const env = { ...process.env, TRIVET_ENDPOINTS: endpoints, TRIVET_TOKEN: secret }
      const hello = await run(process.execPath, ['examples/hello.ts'], { env })
      expect(hello.stdout).toContain('It says: Hello, world')
      const counter = await run(process.execPath, ['examples/counter.ts'], { env })
      expect(counter.stdout).not.toBe('')
      const discovery = await run(process.execPath, ['examples/discovery.ts'], { env })
      expect(discovery.stdout).toBe(
        'instances: 10.0.0.1:8080\ninstances: 10.0.0.1:8080 10.0.0.2:8080\ninstances: 10.0.0.2:8080\n',
      )
      expect(await readFile(join(data, 'cluster.yml'), 'utf8')).toContain('history: 24h')

      const pid = Number(await readFile(join(data, 'n2', 'trivet.pid'), 'utf8'))
      const before = dev.output.length
      process.kill(pid, 'SIGKILL')
      const told = await dev.printed('n2 was killed by SIGKILL', before)
      expect(told).toContain(join(data, 'n2', 'node.log'))
      await dev.printed('Bring it back with:\n', before)
      const comeback = await eventually(
        'the line that brings it back',
        () => /Bring it back with:\n\s+(.+)\n/.exec(dev.output.slice(before))?.[1],
      )
      expect((await run('sh', ['-c', comeback])).stdout).toMatch(/^Restarted n2\. .*all nodes are ready/)

      await breakAndHeal({ data, base, secret })

      // A node that the user starts with `trivet start` is noticed, but gets no faults.
      await fault(data, 'kill n2')
      const words = [mainFile, 'start', '--config', join(data, 'cluster.yml'), '--node', 'n2']
      const node = spawn(process.execPath, words, { stdio: 'ignore', env: { TRIVET_ADMIN_TOKEN: secret } })
      const ended = once(node, 'exit')
      await dev.printed('n2 is back and ready', before)
      await expect(fault(data, 'kill n2')).rejects.toThrow('started by hand')
      node.kill('SIGTERM')
      await ended
      expect(await dev.interrupt()).toBe(0)
    }
    await using again = new DevProcess({
      data,
      http: base,
      p2p: base + 3,
      flags: ['--cors', 'http://localhost:5173/'],
    })
    await again.printed('3 nodes are ready')
    const { headers } = await fetch(`http://127.0.0.1:${base}/livez`, {
      headers: { origin: 'http://localhost:5173' },
    })
    expect(headers.get('access-control-allow-origin')).toBe('http://localhost:5173')
    const line = `curl -s -H "Authorization: Bearer $(cat ${join(data, 'admin.token')})" http://127.0.0.1:${base + 1}/v1/stores/default/keys/greeting`
    expect((await run('sh', ['-c', line])).stdout).toBe('hello')
    await fault(data, 'pause n1')
    expect(await again.interrupt()).toBe(0)
    await expect(fault(data, 'heal')).rejects.toThrow('No "trivet dev" runs')
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
})

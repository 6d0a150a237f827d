// Tests the code that runs inside the nodes of a chaos run: the library that intercepts disk calls, and the
// preloaded module.

import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { buildDiskHook, DiskControl } from '../../../../src/testing/chaos/cluster/disk-control.ts'

const run = promisify(execFile)
const preload = pathToFileURL(
  join(import.meta.dirname, '../../../../src/testing/chaos/cluster/node-preload.ts'),
).href

const hook = await buildDiskHook()
let directory: string

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'trivet-fixtures-'))
})

afterAll(async () => {
  hook[Symbol.dispose]()
  await rm(directory, { recursive: true })
})

/**
 * Runs JavaScript in a child process with these environment variables, and returns the JSON that it prints.
 */
async function print(program: string, env: Readonly<Record<string, string>>): Promise<unknown> {
  const { stdout } = await run(process.execPath, ['--input-type=module', '-e', program], {
    env: { ...process.env, ...env },
    cwd: directory,
  })
  return JSON.parse(stdout)
}

describe.skipIf(hook.path === undefined)('the library that injects disk faults into a node', () => {
  const disk = async (name: string) => {
    const control = await DiskControl.create(join(directory, `${name}.disk`))
    return { control, env: { LD_PRELOAD: hook.path ?? '', CHAOS_DISK: control.path } }
  }
  const write = (name: string, bytes: number) => `
    const file = await open('${name}', 'a')
    const ends = []
    for (let at = 0; at < 8; at++) ends.push(await file.write(Buffer.alloc(${bytes})).then(() => 'ok', ({ code }) => code))
    console.log(JSON.stringify(ends))`
  const imports = "import { open, statfs, writeFile } from 'node:fs/promises'\n"

  it('lets writes succeed while no fault is configured', async () => {
    const { env } = await disk('calm')
    expect(await print(imports + write('calm', 4096), env)).toEqual(Array(8).fill('ok'))
  })

  it('fails a write with ENOSPC when a file would grow beyond the simulated free space', async () => {
    const { control, env } = await disk('full')
    await control.setFreeBytes(3 * 4096)
    const ends = await print(imports + write('full', 4096), env)
    expect(ends).toEqual(['ok', 'ok', 'ok', ...Array(5).fill('ENOSPC')])
    await control.setFreeBytes(undefined)
    expect(await print(imports + write('full', 4096), env)).toEqual(Array(8).fill('ok'))
  })

  it('allows overwriting existing bytes of a file on a simulated full disk', async () => {
    const { control, env } = await disk('over')
    await writeFile(join(directory, 'over'), Buffer.alloc(65_536, 1))
    await control.setFreeBytes(0)
    const program = `${imports}
      const file = await open('over', 'r+')
      const inside = await file.write(Buffer.alloc(4096), 0, 4096, 0).then(() => 'ok', ({ code }) => code)
      const beyond = await file.write(Buffer.alloc(4096), 0, 4096, 65536).then(() => 'ok', ({ code }) => code)
      console.log(JSON.stringify([inside, beyond]))`
    expect(await print(program, env)).toEqual(['ok', 'ENOSPC'])
  })

  it('makes statfs report the simulated free space', async () => {
    const { control, env } = await disk('asked')
    await control.setFreeBytes(1024 * 1024)
    const program = `${imports}
      const { bavail, bsize } = await statfs('.')
      console.log(JSON.stringify(bavail * bsize))`
    expect(await print(program, env)).toBe(1024 * 1024)
  })

  it('can make fsync of the database hang until it is released, while fsync of the Raft log continues', async () => {
    const { control, env } = await disk('held')
    await control.hangStateSyncs(true)
    const program = `${imports}
      const [state, log] = [await open('state-0', 'w'), await open('log', 'w')]
      const order = []
      const held = state.datasync().then(() => order.push('state'))
      for (let n = 0; n < 20; n++) await log.datasync()
      order.push('log')
      await (await open(process.env.CHAOS_DISK, 'r+')).write(Buffer.alloc(8), 0, 8, 16)
      await held
      console.log(JSON.stringify(order))`
    expect(await print(program, env)).toEqual(['log', 'state'])
  })

  it('delays each fsync by the configured time', async () => {
    const { control, env } = await disk('slow')
    await control.setSyncDelay(300)
    const program = `${imports}
      const file = await open('slow', 'w')
      await file.write('x')
      const begun = performance.now()
      await file.datasync()
      console.log(JSON.stringify(performance.now() - begun))`
    expect(await print(program, env)).toBeGreaterThan(290)
  })
})

describe('the module that a chaos run preloads into each node', () => {
  it("sends the node's id as the first line of each outgoing TCP connection", async () => {
    const server = createServer((socket) => socket.once('data', (line) => socket.end(line))).listen(
      0,
      '127.0.0.1',
    )
    await once(server, 'listening')
    const address = server.address()
    if (address === null || typeof address === 'string') throw new Error('no port')
    const program = `import net from 'node:net'
      let heard = ''
      for await (const text of net.connect({ host: '127.0.0.1', port: ${address.port} }).setEncoding('utf8')) heard += text
      console.log(JSON.stringify(heard))`
    const env = { NODE_OPTIONS: `--import=${preload}`, CHAOS_ID: 'n7' }
    expect(await print(program, env)).toBe('n7\n')
    server.close()
  })

  it('skews the wall clock at run time by an offset from a file, and leaves monotonic time alone', async () => {
    const file = join(directory, 'clock')
    await writeFile(file, '3600000')
    const program = `import { writeFile } from 'node:fs/promises'
      const begun = performance.now()
      const first = [Date.now(), new Date().getTime(), new Date(5).getTime()]
      // A write begins by emptying the file.
      await writeFile('${file}', '')
      await new Promise((done) => setTimeout(done, 110))
      await writeFile('${file}', '-60000')
      while (Date.now() > first[0]) await new Promise((done) => setTimeout(done, 10))
      console.log(JSON.stringify({ first, then: Date.now(), isDate: new Date() instanceof Date, took: performance.now() - begun }))`
    const before = Date.now()
    const answer = await print(program, { NODE_OPTIONS: `--import=${preload}`, CHAOS_CLOCK: file })
    const after = Date.now()
    const { first, then, isDate, took } = answer as {
      first: number[]
      then: number
      isDate: boolean
      took: number
    }
    const near = (time: number | undefined, error: number) => {
      expect((time ?? 0) - error).toBeGreaterThanOrEqual(before)
      expect((time ?? 0) - error).toBeLessThanOrEqual(after)
    }
    near(first[0], 3_600_000)
    near(first[1], 3_600_000)
    expect(first[2]).toBe(5)
    near(then, -60_000)
    expect(isDate).toBe(true)
    expect(Math.abs(took)).toBeLessThanOrEqual(after - before)
  })
})

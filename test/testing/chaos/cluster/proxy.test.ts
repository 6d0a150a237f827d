import { once } from 'node:events'
import { createServer, connect as dial, type Server, type Socket } from 'node:net'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { ProxyMesh, perfectLink } from '../../../../src/testing/chaos/cluster/proxy.ts'
import { eventually } from '../../../../src/testing/eventually.ts'
import { Random } from '../../../../src/testing/simulator/random.ts'
import { freePorts } from '../../../support/ports.ts'

/** A fake node that records the bytes that it receives. */
class Listener {
  readonly server: Server
  readonly sockets: Socket[] = []
  heard = ''
  ended = 0
  failed = 0

  constructor(port: number) {
    this.server = createServer((socket) => {
      this.sockets.push(socket)
      socket.on('error', () => {
        this.failed += 1
      })
      socket.setEncoding('utf8').on('data', (text: string) => {
        this.heard += text
      })
      socket.on('end', () => {
        this.ended += 1
      })
    })
    this.server.listen({ host: '127.0.0.1', port })
  }
}

describe('the proxies between nodes', () => {
  let mesh: ProxyMesh
  let listeners: Listener[]
  let base: number

  beforeEach(async () => {
    mesh = new ProxyMesh(new Random(1))
    base = await freePorts(6)
    listeners = []
    for (const [at, id] of ['a', 'b', 'c'].entries()) {
      const listener = new Listener(base + 2 * at)
      listeners.push(listener)
      await once(listener.server, 'listening')
      await mesh.add({ id, nodePort: base + 2 * at, proxyPort: base + 2 * at + 1 })
    }
  })

  afterEach(async () => {
    await mesh[Symbol.asyncDispose]()
    for (const { server, sockets } of listeners) {
      for (const socket of sockets) socket.destroy()
      server.close()
    }
  })

  /** Connects one node to another, as `node-preload.ts` does. */
  function call(from: number, to: number): Socket & { heard: string; ended: boolean } {
    const socket = dial({ host: '127.0.0.1', port: base + 2 * to + 1 })
    socket.write(`${'abc'[from]}\n`)
    const caller = Object.assign(socket, { heard: '', ended: false })
    socket.on('error', () => {})
    socket.setEncoding('utf8').on('data', (text: string) => {
      caller.heard += text
    })
    socket.on('close', () => {
      caller.ended = true
    })
    return caller
  }

  function listener(at: number): Listener {
    const found = listeners[at]
    if (found === undefined) throw new Error('no such listener')
    return found
  }

  const hears = (who: { readonly heard: string }, text: string) =>
    eventually(`${text} to be heard, not ${who.heard}`, () => (who.heard === text ? true : undefined), 5)

  it('the proxies carry bytes both ways, and count them by direction', async () => {
    const caller = call(0, 1)
    caller.write('to')
    await hears(listener(1), 'to')
    listener(1).sockets[0]?.write('back!')
    await hears(caller, 'back!')
    expect([
      mesh.deliveredBytes('a', 'b'),
      mesh.deliveredBytes('b', 'a'),
      mesh.deliveredBytes('a', 'c'),
    ]).toEqual([2, 5, 0])
  })

  it('the proxies forward the close and the reset of a connection', async () => {
    const caller = call(0, 1)
    caller.write('x')
    await hears(listener(1), 'x')
    caller.end()
    await eventually('the end to arrive', () => (listener(1).ended === 1 ? true : undefined), 5)
    const other = call(0, 1)
    other.write('y')
    await hears(listener(1), 'xy')
    other.resetAndDestroy()
    await eventually('the reset to arrive', () => (listener(1).failed === 1 ? true : undefined), 5)
  })

  it('the proxies reject a connection that does not come from a known node', async () => {
    const unknownCaller = dial({ host: '127.0.0.1', port: base + 3 })
    unknownCaller.on('error', () => {}).write('z\n')
    await once(unknownCaller, 'close')
    expect(mesh.unknownCallerCount).toBe(1)
    expect(listener(1).sockets).toEqual([])
  })

  it('the proxies can block one direction only, and deliver the buffered bytes after healing', async () => {
    const caller = call(0, 1)
    caller.write('1')
    await hears(listener(1), '1')
    mesh.cut('a', 'b', 'held')
    caller.write('2')
    listener(1).sockets[0]?.write('still')
    await hears(caller, 'still')
    // Bytes from other nodes to the same node are not blocked.
    const other = call(2, 1)
    other.write('c')
    await hears(listener(1), '1c')
    mesh.heal()
    await hears(listener(1), '1c2')
  })

  it('the proxies hold back the close of a connection while its link is blocked, and deliver the close after healing', async () => {
    const caller = call(0, 1)
    caller.write('1')
    await hears(listener(1), '1')
    mesh.cut('a', 'b', 'held')
    caller.end('2')
    const control = call(2, 1)
    control.write('c')
    await hears(listener(1), '1c')
    expect(listener(1).ended).toBe(0)
    mesh.heal()
    await eventually('the end to arrive', () => (listener(1).ended === 1 ? true : undefined), 5)
    expect(listener(1).heard).toBe('1c2')
  })

  it('the proxies let no new connection through while either direction is blocked', async () => {
    mesh.cut('b', 'a', 'held')
    const caller = call(0, 1)
    caller.write('early')
    const control = call(2, 1)
    control.write('c')
    await hears(listener(1), 'c')
    expect(listener(1).sockets).toHaveLength(1)
    mesh.heal()
    await hears(listener(1), 'cearly')
  })

  it('a partition that refuses connections closes and refuses the connections between its two nodes, and no others', async () => {
    const caller = call(0, 1)
    const back = call(1, 0)
    const other = call(2, 1)
    for (const socket of [caller, back, other]) socket.write('x')
    await hears(listener(1), 'xx')
    await hears(listener(0), 'x')
    mesh.cut('a', 'b', 'refused')
    await eventually('both to end', () => (caller.ended && back.ended ? true : undefined), 5)
    const again = call(1, 0)
    await eventually('it to be refused', () => (again.ended ? true : undefined), 5)
    other.write('y')
    await hears(listener(1), 'xxy')
    mesh.heal()
    const healedAtMs = call(1, 0)
    healedAtMs.write('z')
    await hears(listener(0), 'xz')
  })

  it('a killed connection carries neither bytes nor a close, also after healing, while new connections work', async () => {
    const caller = call(0, 1)
    const other = call(2, 1)
    for (const socket of [caller, other]) socket.write('x')
    await hears(listener(1), 'xx')
    const dead = mesh.killConnections(['b', 'a'])
    mesh.heal()
    expect(dead.map(({ holders }) => holders)).toEqual([['a', 'b']])
    expect(mesh.killConnections(['a', 'b'])).toEqual([])
    for (const socket of listener(1).sockets) socket.write('back')
    // More than the proxy buffers, so that the close lies behind bytes that nobody takes.
    caller.end('lost'.repeat(2 ** 18))
    await eventually('a to close its end', () => dead[0]?.holders.join() === 'b', 5)
    await hears(other, 'back')
    call(0, 1).write('new')
    await hears(listener(1), 'xxnew')
    expect([caller.heard, caller.ended, listener(1).ended, listener(1).failed]).toEqual(['', false, 0, 0])
  })

  it.each([
    { resetAt: 'a', holder: 'b' },
    { resetAt: 'b', holder: 'a' },
  ])(
    'a connection that is killed with a reset at $resetAt stays open at $holder',
    async ({ resetAt, holder }) => {
      const caller = call(0, 1)
      caller.write('x')
      await hears(listener(1), 'x')
      const [dead] = mesh.killConnections(['a', 'b'], resetAt)
      const resetNodes = () => [caller.ended ? 'a' : '', listener(1).failed > 0 ? 'b' : ''].join('')
      await eventually('the reset to arrive', () => resetNodes() !== '', 5)
      mesh.heal()
      call(0, 1).write('new')
      await hears(listener(1), 'xnew')
      expect([resetNodes(), dead?.holders]).toEqual([resetAt, [holder]])
    },
  )

  it('the proxies add latency to a link, and keep the bytes in order despite jitter', async () => {
    mesh.setLinkQuality('a', 'b', { ...perfectLink, latencyMs: 60, jitterMs: 40 })
    const caller = call(0, 1)
    const startedAtMs = performance.now()
    let sent = ''
    for (let at = 0; at < 50; at++) {
      caller.write(`${at},`)
      sent += `${at},`
    }
    await hears(listener(1), sent)
    expect(performance.now() - startedAtMs).toBeGreaterThan(55)
  })

  it('the proxies limit the total bandwidth of all connections on a link', async () => {
    mesh.setLinkQuality('a', 'b', { ...perfectLink, bytesPerSecond: 20_000 })
    const callers = [call(0, 1), call(0, 1)]
    const startedAtMs = performance.now()
    for (const caller of callers) caller.write('x'.repeat(5000))
    await eventually('all of it', () => (listener(1).heard.length === 10_000 ? true : undefined), 5)
    expect(performance.now() - startedAtMs).toBeGreaterThan(400)
  })
})

// The tracking of connections must neither block an address, nor outlive the clients.

import { execFile } from 'node:child_process'
import { channel } from 'node:diagnostics_channel'
import { EventEmitter } from 'node:events'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { userAgent } from '../../../src/sdk/transport/exchange.ts'
import { fakeStore } from '../../support/fake-cluster.ts'

const { server } = await fakeStore()

it.each([true, false])(
  'a socket that never reports its close blocks no request: destroyed from the start %s',
  async (destroyed) => {
    const origin = 'http://closed.invalid'
    await using client = connect({
      endpoints: [origin],
      timeout: '20s',
      fetch: async () => new Response('value', { headers: { ETag: '"1"' } }),
    })
    const announce = (destroyed: boolean) => {
      const socket = Object.assign(new EventEmitter(), { destroyed, destroy: () => {} })
      channel('undici:client:sendHeaders').publish({ socket, request: { origin, headers: [userAgent] } })
      return socket
    }
    announce(destroyed).destroyed = true
    announce(false).emit('close')
    expect(await client.store('default').getText('key')).toBe('value')
  },
)

it('the last closed client leaves no listener on the process, and the next client listens again', async () => {
  const script = `
    import { hasSubscribers } from 'node:diagnostics_channel'
    import { setTimeout as delay } from 'node:timers/promises'
    import { connect } from '${new URL('../../../src/sdk/index.ts', import.meta.url)}'
    const names = ['client:connected', 'client:sendHeaders', 'request:trailers', 'request:error']
    const count = () => names.filter((name) => hasSubscribers('undici:' + name)).length
    const open = () => connect({ endpoints: ['${server.url}'], token: 'secret', timeout: '1m' })
    const [first, second, counts] = [open(), open(), []]
    for (const client of [first, first, second]) counts.push(await client.close().then(count))
    const third = open()
    const write = third.store('default').set('key', '')
    counts.push(await third.close().then(count))
    await write
    for (let polls = 0; polls < 400 && count() > 0; polls++) await delay(50)
    process.stdout.write([...counts, count()].join())`
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', script])
  expect(stdout).toBe('4,4,0,4,0')
})

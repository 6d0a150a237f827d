import { once } from 'node:events'
import { createServer } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { claimPort } from '../../src/threads/shared-port.ts'
import { freePorts } from '../support/ports.ts'

it('binds a free port, and refuses a port on which another server listens', async () => {
  const address = { host: '127.0.0.1', port: await freePorts(1) }
  await using server = createServer()
  const start = () => claimPort(address, () => once(server.listen(address), 'listening'))
  await start()
  await expect(start()).rejects.toThrow('is in use: another process listens there')
})

// Threads share a port only on Linux.
it.runIf(process.platform === 'linux')(
  'lets only one of several nodes that start together bind a shared port',
  async () => {
    const port = await freePorts(1)
    const start = (host: string) =>
      claimPort({ host, port }, async () => {
        // This delay imitates the time that the call of `listen` takes to reach the client thread.
        await new Promise((resolve) => setImmediate(resolve))
        const server = createServer().listen({ host, port, reusePort: true })
        onTestFinished(() => void server.close())
        await once(server, 'listening')
        return `listens on ${host}`
      }).catch((error: Error) => error.message)
    expect(await Promise.all(['127.0.0.1', '127.0.0.1', '127.0.0.2'].map(start))).toEqual([
      'listens on 127.0.0.1',
      `The address 127.0.0.1:${port} is in use: another process listens there`,
      'listens on 127.0.0.2',
    ])
  },
)

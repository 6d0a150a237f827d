// Builds the Go programs of the benchmark. Go's own cache makes every build but the first take seconds, in any checkout.

import { join } from 'node:path'
import { ifInstalled, output } from './processes.ts'

const root = join(import.meta.dirname, '../..')

type GoPrograms = { readonly server: string; readonly client: string }

/** The paths of the server and the client of a module in `bench`; undefined without Go. `server` is the server's package. */
export async function buildGo(module: 'etcd' | 'nats', server: string): Promise<GoPrograms | undefined> {
  if ((await ifInstalled({ command: 'go', args: ['version'] })) === undefined) return undefined
  const build = async (name: string, program: string): Promise<string> => {
    const path = join(root, 'node_modules/.cache/trivet-bench', name)
    const args = ['build', '-C', join(root, 'bench', module), '-buildvcs=false', '-o', path, program]
    await output({ command: 'go', args, environment: { CGO_ENABLED: '0' } })
    return path
  }
  return { server: await build(module, server), client: await build(`${module}-client`, './client') }
}
